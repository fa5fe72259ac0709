//! Resolves the location of a JAAS file, keytab or ticket cache from any of the path and URL forms that Java
//! accepts.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;

use percent_encoding::percent_decode_str;

use super::expand;

/// Returns the path that a value of `java.security.auth.login.config` refers to.
///
/// The value is a path or a `file:` URL. It may start with `=` and contain `${name}`, which `property`
/// resolves. Java tries a URL with and without percent-decoding, so `exists` must report whether a file
/// exists at a path.
pub fn locate(
    value: &str,
    property: impl Fn(&str) -> Option<String>,
    exists: impl Fn(&str) -> bool,
) -> String {
    let value = value.trim_prefix('=');
    // If a `${name}` property is unset, keep it unexpanded, so that the file-not-found error shows it.
    let value = expand(value, property).unwrap_or_else(|| value.to_owned());
    let url = value.trim_matches(|c| c <= ' ');
    let Some(url) = strip_scheme(strip_scheme(url, "url:").unwrap_or(url), "file:") else { return value };
    let literal = url.trim_prefix("//");
    let url = url.split_once(['#', '?']).map_or(url, |(url, _)| url);
    let path = match url.strip_prefix("//") {
        Some(rest) => match rest.split_once('/') {
            Some((host, path)) if host.is_empty() || host.eq_ignore_ascii_case("localhost") => {
                format!("/{path}")
            }
            // For a URL host other than localhost, Java treats the host name as the path's first directory.
            _ => format!("/{rest}"),
        },
        None => url.to_owned(),
    };
    let decoded = percent_decode_str(&path).decode_utf8_lossy();
    [&*decoded, &*path, literal].into_iter().find(|path| exists(path)).unwrap_or(&decoded).to_owned()
}

/// Converts a `keyTab` option to an MIT Kerberos keytab name.
///
/// Java removes a prefix in any letter case and takes the rest as a path, without percent-decoding.
pub(super) fn keytab_name(value: &str) -> String {
    let path = ["FILE:", "ANY:FILE:", "SRVTAB:"].into_iter().find_map(|prefix| strip_scheme(value, prefix));
    match path {
        Some(path) if path.starts_with('/') => format!("/{}", path.trim_start_matches('/')),
        Some(path) => format!("FILE:{path}"),
        // MIT Kerberos treats the text before a colon as the keytab type, unless the name is an absolute
        // path.
        None => match value.split_once(':') {
            Some((kind, _)) if !kind.starts_with('/') && !["WRFILE", "MEMORY"].contains(&kind) => {
                format!("FILE:{value}")
            }
            _ => value.to_owned(),
        },
    }
}

/// Converts a `ticketCache` option to an MIT Kerberos cache name. Java accepts the prefix `FILE:` in any
/// letter case.
pub(super) fn cache_name(value: &str) -> String {
    strip_scheme(value, "FILE:").map_or_else(|| value.to_owned(), |path| format!("FILE:{path}"))
}

fn strip_scheme<'a>(text: &'a str, scheme: &str) -> Option<&'a str> {
    let (start, rest) = text.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn jaas_file_location_can_be_a_path_or_a_url() {
        let files = ["/my conf/jaas", "/raw%20name", "conf/jaas"];
        for (value, path) in [
            ("/my conf/jaas", files[0]),
            ("=/my conf/jaas", files[0]),
            ("file:/my%20conf/jaas", files[0]),
            ("=FILE:///my%20conf/jaas#part", files[0]),
            ("file://localhost/my conf/jaas", files[0]),
            ("file://my conf/jaas", files[0]),
            ("${dir}${/}jaas", files[0]),
            ("file:/raw%20name", files[1]),
            ("file:conf/jaas", files[2]),
            ("file://conf/jaas", files[2]),
            ("/my%20conf/jaas", "/my%20conf/jaas"),
            ("${unset}/jaas", "${unset}/jaas"),
        ] {
            let property = |name: &str| (name == "dir").then(|| "/my conf".to_owned());
            assert_eq!(locate(value, property, |path| files.contains(&path)), path, "{value}");
        }
    }

    #[test]
    fn type_prefix_such_as_file_is_stripped_from_keytab_paths() {
        for value in ["/k", "file:/k", "file:///k", "FILE:/k", "File://k", "any:file:/k", "SRVTAB:/k"] {
            assert_eq!(keytab_name(value), "/k", "{value}");
        }
        for (value, name) in
            [("k", "k"), ("file:k", "FILE:k"), ("a:b", "FILE:a:b"), ("WRFILE:/k", "WRFILE:/k")]
        {
            assert_eq!(keytab_name(value), name, "{value}");
        }
    }

    proptest! {
        #[test]
        fn percent_encoded_url_resolves_to_its_path(path in "(/[a é%#?$]{1,4}){1,3}") {
            let parts = path.split('/').map(|part| {
                percent_encoding::utf8_percent_encode(part, percent_encoding::NON_ALPHANUMERIC).collect::<String>()
            });
            let url = format!("file://{}", parts.collect::<alloc::vec::Vec<_>>().join("/"));
            prop_assert_eq!(locate(&url, |_| None, |_| true), path);
        }
    }
}
