//! Requests for objects and listings in S3, in path style and with Signature Version 4.

use std::io::Error;
use std::path::{Path, PathBuf};

use corral_model::{RepositoryCredentials, hex};
use hmac::{Hmac, KeyInit as _, Mac as _};
use hyper::body::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH};
use hyper::{Method, Request, StatusCode};
use jiff::Timestamp;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest as _, Sha256};

use super::FILE_BYTES_MAX;
use crate::libvirt::xml::element::Element;
use crate::storage::images::download::exchange;

const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";

/// The characters that a signature needs percent-encoded in a query.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The number of objects in one page of a listing. Tests need several pages.
const PAGE_KEYS: usize = if cfg!(test) { 2 } else { 1000 };

/// The path of an object, and the time at which it was written.
type Object = (String, Timestamp);

/// A prefix in a bucket. This type does not implement `Debug`, because it holds secrets.
pub(in crate::storage::backups::repository) struct Bucket {
    /// `https://HOST/BUCKET/PREFIX`. The API accepts only characters that need no percent-encoding.
    url: String,
    /// The region that was given, or that the server has asked for.
    region: Mutex<String>,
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
            region: Mutex::new(region.unwrap_or("us-east-1").into()),
            access_key: keys.access_key.clone().unwrap_or_default(),
            secret_key: keys.secret_key.clone().unwrap_or_default(),
            ca: ca.map(Into::into),
        }
    }

    /// Returns the body of the response, or `None` if the object does not exist.
    pub(super) async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Option<Bytes>, Error> {
        self.request(method, &format!("{}/{path}", self.url), body).await
    }

    /// Returns the objects whose paths start with `prefix`. All S3 servers support the first version of `ListObjects`.
    pub(super) async fn list(&self, prefix: &str) -> Result<Vec<Object>, Error> {
        let directory = format!("{}/", self.url);
        let own_prefix = directory.splitn(5, '/').nth(4).unwrap_or_default();
        let bucket = &directory[..directory.len() - own_prefix.len()];
        let encode = |path: &str| utf8_percent_encode(&format!("{own_prefix}{path}"), RESERVED).to_string();
        let mut objects: Vec<Object> = Vec::new();
        loop {
            let last = objects.last().map(|(path, _)| path);
            let marker = last.map_or_default(|path| format!("marker={}&", encode(path)));
            let url = format!("{bucket}?{marker}max-keys={PAGE_KEYS}&prefix={}", encode(prefix));
            let body = self.request(Method::GET, &url, Bytes::new()).await?.unwrap_or_default();
            let page = parse_page(&String::from_utf8_lossy(&body), own_prefix);
            // A server that ignores the marker would repeat its first page for ever.
            let (page, is_truncated) = page
                .filter(|(page, is_truncated)| !is_truncated || page.last().map(|(path, _)| path) > last)
                .ok_or_else(|| Error::other("the S3 server returned no valid listing of the bucket"))?;
            objects.extend(page);
            if !is_truncated {
                return Ok(objects);
            }
        }
    }

    /// The parameters of the URL's query must be sorted.
    async fn request(&self, method: Method, url: &str, body: Bytes) -> Result<Option<Bytes>, Error> {
        let (length, is_put) = (body.len(), method == Method::PUT);
        let (time, digest) =
            (Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string(), hex(&Sha256::digest(&body)));
        let build = |host: &str| {
            let target = url.splitn(4, '/').nth(3).unwrap_or_default();
            let (object, query) = target.split_once('?').unwrap_or((target, ""));
            let headers = format!("host:{host}\nx-amz-content-sha256:{digest}\nx-amz-date:{time}\n");
            let canonical = format!("{method}\n/{object}\n{query}\n{headers}\n{SIGNED_HEADERS}\n{digest}");
            let request = Request::builder()
                .method(&method)
                .header("x-amz-content-sha256", &digest)
                .header("x-amz-date", &time)
                .header(AUTHORIZATION, self.authorization(&time, &canonical));
            if is_put { request.header(CONTENT_LENGTH, length) } else { request }
        };
        let send = || exchange((url, self.ca.as_deref()), &build, body.clone(), FILE_BYTES_MAX);
        let mut answer = send().await.map_err(Error::other)?;
        // restic finds a bucket's region by itself, so a repository may have been added without one.
        if let Some(region) =
            Some(&answer).filter(|it| it.0 == StatusCode::BAD_REQUEST).and_then(|it| wanted_region(&it.1))
        {
            *self.region.lock() = region;
            answer = send().await.map_err(Error::other)?;
        }
        match answer {
            (status, body) if status.is_success() => Ok(Some(body)),
            (StatusCode::NOT_FOUND, _) if !is_put => Ok(None),
            (status, _) => Err(Error::other(format!(
                "the S3 server returned HTTP status {status}; check that the keys may list, read, write and delete, and that the \
                 repository has the bucket's region and that region's address"
            ))),
        }
    }

    fn authorization(&self, time: &str, canonical: &str) -> String {
        let scope = format!("{}/{}/s3/aws4_request", &time[..8], self.region.lock());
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

fn text<'a>(parent: &'a Element, name: &'a str) -> Option<&'a str> {
    parent.find(name).next()?.text_content()
}

/// Returns the region that an error response names.
fn wanted_region(body: &[u8]) -> Option<String> {
    let error = Element::parse(&String::from_utf8_lossy(body))?;
    let is_plain =
        |region: &&str| region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    text(&error, "Region").filter(is_plain).map(Into::into)
}

/// Returns the objects in a response to `ListObjects` without `own_prefix`, and whether more follow.
fn parse_page(xml: &str, own_prefix: &str) -> Option<(Vec<Object>, bool)> {
    let page = Element::parse(xml)?;
    let object = |it: &Element| {
        Some((text(it, "Key")?.strip_prefix(own_prefix)?.into(), text(it, "LastModified")?.parse().ok()?))
    };
    Some((
        page.find("Contents").map(object).collect::<Option<_>>()?,
        text(&page, "IsTruncated")?.parse().ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PAGE: &str = "<?xml version=\"1.0\"?><ListBucketResult><IsTruncated>true</IsTruncated><Contents>\
                        <Key>p/locks/a</Key><LastModified>1970-01-01T00:00:00.000Z</LastModified></Contents>\
                        </ListBucketResult>";

    #[test]
    fn only_a_listing_of_the_own_prefix_is_accepted() {
        assert_eq!(parse_page(PAGE, "p/"), Some((vec![("locks/a".into(), Timestamp::UNIX_EPOCH)], true)));
        for (xml, prefix) in [(PAGE, "q/"), ("<html>Sign in</html>", "p/"), ("", "p/")] {
            assert_eq!(parse_page(xml, prefix), None, "{xml}");
        }
    }

    proptest! {
        #[test]
        fn truncated_listing_is_refused(length in 0..PAGE.len()) {
            prop_assert_eq!(parse_page(&PAGE[..length], "p/"), None);
        }
    }
}
