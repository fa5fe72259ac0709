//! Verifies the checksum that was registered with a template.

use std::path::Path;

use corral_model::hex;
use sha2::digest::DynDigest;
use tokio::io::AsyncReadExt as _;

use super::problem::ImportError;

/// Verifies a downloaded file, before any unpacking, against a checksum of the form `{ALGORITHM}hex`.
pub(super) async fn verify(file: &Path, expected: &str) -> Result<(), ImportError> {
    let algorithm = expected.split_inclusive('}').next().unwrap_or_default();
    let mut digest: Box<dyn DynDigest + Send> = match algorithm {
        "{MD5}" => Box::new(md5::Md5::default()),
        "{SHA-1}" => Box::new(sha1::Sha1::default()),
        "{SHA-224}" => Box::new(sha2::Sha224::default()),
        "{SHA-256}" => Box::new(sha2::Sha256::default()),
        "{SHA-384}" => Box::new(sha2::Sha384::default()),
        "{SHA-512}" => Box::new(sha2::Sha512::default()),
        _ => return Err(ImportError::ChecksumAlgorithm(expected.into())),
    };
    let (mut file, mut buffer) = (tokio::fs::File::open(file).await?, vec![0; 256 * 1024]);
    while let read @ 1.. = file.read(&mut buffer).await? {
        digest.update(&buffer[..read]);
    }
    let actual = format!("{algorithm}{}", hex(&digest.finalize()));
    if actual == expected { Ok(()) } else { Err(ImportError::Checksum { expected: expected.into(), actual }) }
}
