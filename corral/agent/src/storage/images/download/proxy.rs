//! Chooses the proxy for an image download from environment variables such as `https_proxy`, by the same
//! rules as curl. The downloads of ordinary accounts never use a proxy.

use hyper::Uri;
use hyper_util::client::proxy::matcher::Matcher;

use super::Cause;
use super::connect::Route;
use super::url::Url;

/// Returns whether to connect to `url` directly or through a proxy. `variable` looks up an environment
/// variable by name.
pub(super) fn route(url: &Url, variable: impl Fn(&str) -> Option<String>) -> Result<Route, Cause> {
    let first = |names: &[&'static str]| {
        names.iter().find_map(|name| Some((*name, variable(name).filter(|value| !value.is_empty())?)))
    };
    let proxy = if url.is_https() {
        first(&["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"])
    } else {
        first(&["http_proxy", "all_proxy", "ALL_PROXY"])
    };
    let exceptions = first(&["no_proxy", "NO_PROXY"]).map_or_default(|(_, value)| value);
    let Some((name, proxy)) = proxy.filter(|_| exceptions != "*") else { return Ok(Route::Direct) };
    let target: Uri = url.origin().parse()?;
    let intercept = |exceptions: &str| {
        Matcher::builder().all(proxy.as_str()).no(exceptions).build_lossy().intercept(&target)
    };
    // Reject an invalid proxy URL here. hyper's matcher would silently ignore it, and the download would
    // bypass the proxy.
    if intercept("").is_none() {
        return Err(format!(
            "the host's environment variable {name} is not the URL of an HTTP or SOCKS proxy"
        )
        .into());
    }
    Ok(intercept(&exceptions).map_or(Route::Direct, Route::Proxy))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy_host(url: &str, variables: &[(&str, &str)]) -> Result<Option<String>, Cause> {
        let variable =
            |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).into());
        Ok(match route(&Url::parse(url)?, variable)? {
            Route::Proxy(proxy) => proxy.uri().host().map(Into::into),
            _ => None,
        })
    }

    #[test]
    fn download_proxy_is_chosen_from_the_url_scheme_and_the_no_proxy_variable() {
        let both = [
            ("http_proxy", "plain:1"),
            ("HTTPS_PROXY", "http://secure:1"),
            ("no_proxy", "b.example,10.0.0.0/8"),
        ];
        for (url, variables, expected) in [
            ("http://a.example", &both[..], Some("plain")),
            ("https://a.example", &both, Some("secure")),
            ("https://www.b.example", &both, None),
            ("http://10.1.2.3", &both, None),
            ("http://a.example", &[("HTTP_PROXY", "plain:1")], None),
            ("http://a.example", &[("http_proxy", ""), ("ALL_PROXY", "socks5h://all")], Some("all")),
            ("http://10.1.2.3", &[("http_proxy", "plain:1"), ("NO_PROXY", "*")], None),
        ] {
            assert_eq!(proxy_host(url, variables).unwrap().as_deref(), expected, "{url} {variables:?}");
        }
    }

    #[test]
    fn proxy_url_with_unsupported_scheme_is_rejected() {
        let error = proxy_host("http://a.example", &[("http_proxy", "ftp://proxy")]).unwrap_err();
        assert!(error.to_string().contains("http_proxy"), "{error}");
    }
}
