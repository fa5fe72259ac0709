//! Fetching files by HTTP: from anywhere, or only from addresses that somebody allows.

use std::net::IpAddr;
use std::path::Path;

use crate::error::Error;
use crate::import::{Limits, spawn_failure};

/// How many redirections are followed.
const REDIRECTIONS_MAX: usize = 10;

/// What tells whether an address may be asked.
pub(crate) type Allows<'a> = &'a (dyn Fn(IpAddr) -> bool + Send + Sync);

/// Fetches what is at `url` into a file. With `allows`, no other address is asked, wherever the way leads.
pub(crate) async fn download(
    url: &str,
    file: &Path,
    limits: Limits,
    allows: Option<Allows<'_>>,
) -> Result<(), Error> {
    match allows {
        None => curl(&["--location"], url, file, limits).await.map(drop),
        Some(allows) => follow(url, file, limits, allows).await,
    }
}

/// Follows redirections one by one, as each may lead elsewhere.
async fn follow(url: &str, file: &Path, limits: Limits, allows: Allows<'_>) -> Result<(), Error> {
    let mut url = url.to_owned();
    for _ in 0..=REDIRECTIONS_MAX {
        let to = match find(&url, allows).await? {
            IpAddr::V4(ip) => format!("::{ip}:"),
            IpAddr::V6(ip) => format!("::[{ip}]:"),
        };
        // Whatever curl takes for the name, and whatever the name means by now, this address is asked and no proxy.
        let next = curl(&["--noproxy", "*", "--connect-to", &to], &url, file, limits).await?;
        if next.is_empty() {
            return Ok(());
        }
        url = next;
    }
    Err(Error::Image(format!("it was redirected more than {REDIRECTIONS_MAX} times")))
}

/// The first address of a URL's host that may be asked.
async fn find(url: &str, allows: Allows<'_>) -> Result<IpAddr, Error> {
    let host = host(url);
    let found = tokio::net::lookup_host((host, 0)).await;
    let mut found = found.map_err(|error| Error::Image(format!("{host} is not found: {error}")))?;
    let allowed = found.find(|address| allows(address.ip())).map(|address| address.ip());
    allowed.ok_or_else(|| {
        Error::Image(format!(
            "{host} has no public address outside this cloud's hosts; use another URL, or ask an administrator to register the template"
        ))
    })
}

fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default();
    match host.strip_prefix('[') {
        Some(literal) => literal.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    }
}

/// Runs curl, and returns where it is redirected to, unless `words` have it follow that.
async fn curl(words: &[&str], url: &str, file: &Path, limits: Limits) -> Result<String, Error> {
    // Only these protocols, also after a redirection: others read files of this host.
    let always = [
        "--fail",
        "--silent",
        "--show-error",
        "--proto",
        "=http,https",
        "--proto-redir",
        "=http,https",
        // One address is one request, and one that says nothing does not keep others waiting.
        "--globoff",
        "--connect-timeout",
        "30",
        "--speed-limit",
        "1000",
        "--speed-time",
        "60",
        "--write-out",
        "%{redirect_url}",
    ];
    let mut curl = limits.command("curl");
    curl.args(always).args(words).arg("--output").arg(file).arg("--").arg(url);
    let output = curl.output().await.map_err(spawn_failure)?;
    limits.check("curl", &output)?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        let reason = reason.trim().trim_start_matches("curl: ");
        return Err(Error::Image(format!("the download failed: {reason}")));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;
    use crate::import::Import;

    #[test]
    fn the_host_of_an_address() {
        for (url, expected) in [
            ("http://a.example/b:c@d", "a.example"),
            ("https://user:word@a.example:8080?x", "a.example"),
            ("http://[::1]:80/", "::1"),
        ] {
            assert_eq!(host(url), expected, "{url}");
        }
    }

    /// A server that answers this to one request.
    fn answer(listener: TcpListener, head: String, body: &'static str) -> std::thread::JoinHandle<()> {
        std::thread::spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            let _ = client.read(&mut [0; 4096]).unwrap();
            let length = body.len();
            write!(client, "HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
                .unwrap();
        })
    }

    #[tokio::test]
    #[ignore = "needs curl"]
    async fn each_redirection_is_looked_at() {
        let directory = tempfile::tempdir().unwrap();
        let import = Import { image: directory.path().join("image.qcow2"), is_admin: false };
        let (temporary, limits) = import.temporary("download").unwrap();
        let file = temporary.path();
        let [first, second] =
            ["127.0.0.1:0", "127.0.0.2:0"].map(|address| TcpListener::bind(address).unwrap());
        let (start, end) = (first.local_addr().unwrap(), second.local_addr().unwrap());
        let redirect = || format!("302 Found\r\nLocation: http://{end}/image");
        let url = format!("http://{start}/");
        let again = first.try_clone().unwrap();

        let answered = answer(first, redirect(), "");
        let is_first = |ip: IpAddr| ip == start.ip();
        let error = download(&url, file, limits, Some(&is_first)).await.unwrap_err().to_string();
        assert!(error.contains("127.0.0.2 has no public address"), "{error}");
        answered.join().unwrap();
        second.set_nonblocking(true).unwrap();
        assert!(second.accept().is_err(), "it was asked");
        second.set_nonblocking(false).unwrap();

        let answered = [answer(again, redirect(), ""), answer(second, "200 OK".into(), "a disk")];
        download(&url, file, limits, Some(&|ip: IpAddr| ip.is_loopback())).await.unwrap();
        assert_eq!(std::fs::read_to_string(file).unwrap(), "a disk");
        for answered in answered {
            answered.join().unwrap();
        }
    }
}
