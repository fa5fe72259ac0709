//! The address of a restic repository.
//!
//! Only directories and S3 are accepted, because restic's other backends run programs or take credentials from the
//! address. An error never repeats the address, which may contain a secret.

use std::net::Ipv6Addr;

use crate::error::ApiError;

const EXPECTED: &str = "pass an absolute path, or s3:https://HOST/BUCKET/PREFIX";

/// The storage of a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    Directory,
    S3,
}

impl Backend {
    /// Returns the backend of an address that [`normalize`] has returned.
    pub(crate) fn of(address: &str) -> Self {
        if address.starts_with('/') { Self::Directory } else { Self::S3 }
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Directory => "dir",
            Self::S3 => "s3",
        }
    }
}

fn invalid(reason: &str) -> ApiError {
    ApiError::parameter(format_args!("the address of the backup repository is not valid: {reason}"))
}

/// Checks an address, and returns it in a form that is the same for all spellings.
pub(crate) fn normalize(address: &str) -> Result<String, ApiError> {
    if address.contains(char::is_control) || address.trim() != address {
        return Err(invalid("it has a control character, or begins or ends with a space"));
    }
    if address.starts_with('/') {
        return join(address).map(|path| format!("/{path}"));
    }
    let Some(url) = address.strip_prefix("s3:").filter(|url| !url.starts_with('/')) else {
        return Err(invalid(EXPECTED));
    };
    if url.contains('@') {
        return Err(invalid("it must not contain credentials; pass the S3 keys separately"));
    }
    let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
    let (server, path) = rest.split_once('/').unwrap_or((rest, ""));
    if !["http", "https"].contains(&scheme) || !is_server(server) || path.trim_matches('/').is_empty() {
        return Err(invalid(EXPECTED));
    }
    if !path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte)) {
        return Err(invalid("a bucket and its prefix may have only letters, digits and the characters ._-/"));
    }
    Ok(format!("s3:{scheme}://{}/{}", server.to_ascii_lowercase(), join(path)?))
}

/// Returns the host and port of a normalized S3 address.
pub(crate) fn server(address: &str) -> Option<&str> {
    address.strip_prefix("s3:")?.split('/').nth(2)
}

/// Joins the parts of a path with single slashes.
fn join(path: &str) -> Result<String, ApiError> {
    let parts: Vec<_> = path.split('/').filter(|part| !["", "."].contains(part)).collect();
    if parts.is_empty() || parts.contains(&"..") {
        return Err(invalid("its path must not be the root directory or contain .."));
    }
    Ok(parts.join("/"))
}

fn is_server(text: &str) -> bool {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, Some(port)),
        None => (text, None),
    };
    let is_port = |port: &str| !port.starts_with(['+', '0']) && port.parse::<u16>().is_ok();
    let is_host = match host.strip_circumfix('[', ']') {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => {
            host.starts_with(|first: char| first.is_ascii_alphanumeric())
                && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        }
    };
    is_host && port.is_none_or(is_port)
}

/// The entry point of the fuzz target. An accepted address must be a directory or S3 without credentials.
pub fn fuzz_repository_address(bytes: &[u8]) {
    let Ok(address) = normalize(&String::from_utf8_lossy(bytes)) else { return };
    assert!(!address.contains(char::is_control) && !address.split('/').any(|part| part == ".."));
    if Backend::of(&address) == Backend::S3 {
        assert!(address.starts_with("s3:http") && !address.contains(['@', '?', '#', '%', ' ']));
        assert_eq!(normalize(&address).as_ref(), Ok(&address));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn spellings_of_one_address_are_equal() {
        for (address, expected) in [
            ("//mnt/./my vault/", "/mnt/my vault"),
            ("s3:S3.example.com/bucket/", "s3:https://s3.example.com/bucket"),
            ("s3:http://[::1]:9000/bucket//a", "s3:http://[::1]:9000/bucket/a"),
            ("s3:https://[::1]/bucket", "s3:https://[::1]/bucket"),
        ] {
            assert_eq!(normalize(address).as_deref(), Ok(expected));
        }
        assert_eq!(server("s3:http://[::1]:9000/bucket/a"), Some("[::1]:9000"));
    }

    #[test]
    fn other_backends_options_and_credentials_are_refused_without_being_repeated() {
        for address in [
            "hunter2",
            "--password-command=hunter2",
            "rclone:hunter2:path",
            "sftp:hunter2:/path",
            "rest:https://me:hunter2@example.com/",
            "local:/hunter2",
            "/hunter2/../etc",
            "/hunter2\n",
            "/",
            "s3://hunter2/prefix",
            "s3:https://key:hunter2@example.com/bucket",
            "s3:https://key:hunter2/a@example.com/bucket",
            "s3:https://example.com/bucket?key=hunter2",
            "s3:https://example.com:hunter2/bucket",
            "s3:https://hunter2.example.com/",
            "s3:ftp://example.com/hunter2",
            "s3:-hunter2/bucket",
        ] {
            assert!(!normalize(address).unwrap_err().text.contains("hunter2"), "{address}");
        }
    }

    proptest! {
        #[test]
        fn accepted_address_is_a_directory_or_s3_without_credentials(
            address in "(/|s3:|s3:https?://)?(a|\\[::1\\])(:9)?(/|a|\\.\\.?|[@?%: ]|\\PC){0,6}",
        ) {
            fuzz_repository_address(address.as_bytes());
        }
    }
}
