//! Requests for single objects in S3, in path style and with Signature Version 4.

use std::io::Error;
use std::path::{Path, PathBuf};

use corral_model::{RepositoryCredentials, hex};
use hmac::{Hmac, KeyInit as _, Mac as _};
use hyper::body::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH};
use hyper::{Method, Request, StatusCode};
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use super::FILE_BYTES_MAX;
use crate::storage::images::download::exchange;

const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";

/// A prefix in a bucket. This type does not implement `Debug`, because it holds secrets.
pub(in crate::storage::backups::repository) struct Bucket {
    /// `https://HOST/BUCKET/PREFIX`. The API accepts only characters that need no percent-encoding.
    url: String,
    region: String,
    access_key: String,
    secret_key: String,
    ca: Option<PathBuf>,
}

impl Bucket {
    pub(super) fn new(
        url: &str,
        region: Option<&str>,
        keys: &RepositoryCredentials,
        ca: Option<&Path>,
    ) -> Self {
        Self {
            url: url.trim_end_matches('/').into(),
            region: region.unwrap_or("us-east-1").into(),
            access_key: keys.access_key.clone().unwrap_or_default(),
            secret_key: keys.secret_key.clone().unwrap_or_default(),
            ca: ca.map(Into::into),
        }
    }

    /// Returns the body of the response, or `None` if the object does not exist.
    pub(super) async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Option<Bytes>, Error> {
        let (url, length, is_put) = (format!("{}/{path}", self.url), body.len(), method == Method::PUT);
        let (time, digest) =
            (Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string(), hex(&Sha256::digest(&body)));
        let build = |host: &str| {
            let object = url.splitn(4, '/').nth(3).unwrap_or_default();
            let headers = format!("host:{host}\nx-amz-content-sha256:{digest}\nx-amz-date:{time}\n");
            let canonical = format!("{method}\n/{object}\n\n{headers}\n{SIGNED_HEADERS}\n{digest}");
            let request = Request::builder()
                .method(&method)
                .header("x-amz-content-sha256", &digest)
                .header("x-amz-date", &time)
                .header(AUTHORIZATION, self.authorization(&time, &canonical));
            if is_put { request.header(CONTENT_LENGTH, length) } else { request }
        };
        let answer = exchange((&url, self.ca.as_deref()), build, body, FILE_BYTES_MAX).await;
        match answer.map_err(Error::other)? {
            (status, body) if status.is_success() => Ok(Some(body)),
            (StatusCode::NOT_FOUND, _) if !is_put => Ok(None),
            (status, _) => Err(Error::other(format!(
                "the S3 server returned HTTP status {status}; check that the keys may read, write and delete, and that the \
                 repository has the bucket's region and that region's address"
            ))),
        }
    }

    fn authorization(&self, time: &str, canonical: &str) -> String {
        let scope = format!("{}/{}/s3/aws4_request", &time[..8], self.region);
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex(&Sha256::digest(canonical)));
        let sign = |key: Vec<u8>, part: &str| {
            let mac = Hmac::<Sha256>::new_from_slice(&key).expect("HMAC should accept a key of any length");
            mac.chain_update(part).finalize().into_bytes().to_vec()
        };
        let key = format!("AWS4{}", self.secret_key).into_bytes();
        let signature = hex(&scope.split('/').chain([text.as_str()]).fold(key, sign));
        format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={SIGNED_HEADERS}, Signature={signature}",
            self.access_key
        )
    }
}
