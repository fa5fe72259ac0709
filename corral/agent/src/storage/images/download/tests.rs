use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::thread::JoinHandle;

use super::*;
use crate::storage::images::import::Import;

const LOOPBACK: AddressFilter<'static> = &|address| address.ip().is_loopback();

fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Spawns a mock HTTP server that replies to successive requests with `responses`, in order. The thread
/// returns the requests that it received.
fn serve(listener: &TcpListener, responses: &[&str]) -> JoinHandle<Vec<String>> {
    let listener = listener.try_clone().unwrap();
    let responses: Vec<_> = responses.iter().map(|response| format!("HTTP/1.1 {response}")).collect();
    std::thread::spawn(move || {
        let answer = |response: String| {
            let (mut client, mut request) = (listener.accept().unwrap().0, [0; 4096]);
            let length = client.read(&mut request).unwrap();
            client.write_all(response.as_bytes()).unwrap();
            String::from_utf8_lossy(&request[..length]).into_owned()
        };
        responses.into_iter().map(answer).collect()
    })
}

/// Downloads as an account that is not an administrator, and returns the content or the error message.
async fn fetch(url: &str, allows: AddressFilter<'_>) -> Result<String, String> {
    let directory = tempfile::tempdir().unwrap();
    let import = Import { image: directory.path().join("image.qcow2"), is_admin: false };
    let (file, limits) = import.temporary("download").unwrap();
    download(url, file.path(), limits, Sources::Only(allows), &|_, _| {})
        .await
        .map_err(|error| error.to_string())?;
    Ok(std::fs::read_to_string(file.path()).unwrap())
}

#[tokio::test]
async fn download_does_not_follow_a_redirect_to_a_forbidden_address() {
    let ((first, start), second) = (listen(), TcpListener::bind("127.0.0.2:0").unwrap());
    let redirect = format!("302 Found\r\nLocation: http://{}/image\r\n\r\n", second.local_addr().unwrap());
    let url = format!("http://user:word@{start}/");

    let served = serve(&first, &[&redirect]);
    let error = fetch(&url, &|address| address == start).await.unwrap_err();
    assert!(error.contains("127.0.0.2 has no public address"), "{error}");
    assert!(served.join().unwrap()[0].contains("Authorization: Basic dXNlcjp3b3Jk\r\n"));
    second.set_nonblocking(true).unwrap();
    assert!(second.accept().is_err(), "the refused address got a connection");
    second.set_nonblocking(false).unwrap();

    let (redirected, served) = (serve(&first, &[&redirect]), serve(&second, &["200 OK\r\n\r\na disk"]));
    assert_eq!(fetch(&url, LOOPBACK).await.unwrap(), "a disk");
    redirected.join().unwrap();
    let request = &served.join().unwrap()[0];
    assert!(
        request.starts_with("GET /image HTTP/1.1\r\n") && !request.contains("Authorization"),
        "{request}"
    );
}

#[tokio::test]
async fn download_is_refused_if_the_host_name_resolves_only_to_disallowed_addresses() {
    let (_listener, address) = listen();
    let error = fetch(&format!("http://localhost:{}/", address.port()), &|_| false).await.unwrap_err();
    assert!(error.contains("localhost has no public address"), "{error}");
}

#[tokio::test]
async fn address_in_any_notation_is_checked_before_the_connection() {
    let (listener, address) = listen();
    for host in ["0x7f.1", "2130706433", "0177.0.0.1", "a.invalid\\@127.1"] {
        let url = format!("http://{host}:{}/", address.port());
        let error = fetch(&url, &|it| it != address).await.unwrap_err();
        assert!(error.contains("127.0.0.1 has no public address"), "{error}");
        let served = serve(&listener, &["200 OK\r\n\r\na disk"]);
        assert_eq!(fetch(&url, &|it| it == address).await.unwrap(), "a disk");
        assert!(served.join().unwrap()[0].contains(&format!("Host: {address}\r\n")));
    }
}

#[tokio::test]
async fn download_fails_on_a_bad_http_response() {
    let (listener, address) = listen();
    for (responses, expected) in [
        (&["404 Not Found\r\n\r\n"][..], "HTTP status 404"),
        (&["302 Found\r\n\r\n"], "HTTP status 302"),
        (&["302 Found\r\nLocation: ftp://127.0.0.1/\r\n\r\n"], "only http and https"),
        (&["302 Found\r\nLocation: /\r\n\r\n"; RESTRICTED_REDIRECTS_MAX + 1], "more than 10 times"),
        (&["200 OK\r\nContent-Length: 4\r\n\r\ndi"], "end of file"),
        (&["200 OK\r\nContent-Length: 99999999999\r\n\r\n"], " MiB"),
    ] {
        let served = serve(&listener, responses);
        let error = fetch(&format!("http://{address}/"), LOOPBACK).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
        served.join().unwrap();
    }
}

#[tokio::test]
async fn download_size_limit_applies_without_content_length() {
    let ((listener, address), file) = (listen(), tempfile::NamedTempFile::new().unwrap());
    for (space, fits) in [(4, true), (3, false)] {
        let served = serve(&listener, &["200 OK\r\n\r\ndisk"]);
        let result = download(
            &format!("http://{address}/"),
            file.path(),
            Limits::with_space(space),
            Sources::Only(LOOPBACK),
            &|_, _| {},
        )
        .await;
        assert_eq!(result.is_ok(), fits, "{result:?}");
        assert!(file.path().metadata().unwrap().len() <= space);
        served.join().unwrap();
    }
}

#[tokio::test]
async fn proxied_download_sends_an_absolute_url_for_http_and_sends_a_connect_request_for_https() {
    let (listener, address) = listen();
    let served = serve(&listener, &["200 OK\r\n\r\n", "403 Forbidden\r\n\r\n"]);
    let variable = |name: &str| (name == "all_proxy").then(|| format!("http://user:word@{address}"));
    let [plain, secure] = ["http://a.invalid/b", "https://a.invalid/b"].map(|url| Url::parse(url).unwrap());
    let mut connection =
        Connection::open(&plain, proxy::route(&plain, variable).unwrap(), None).await.unwrap();
    assert!(connection.get(&plain).await.unwrap().status().is_success());
    let error =
        Connection::open(&secure, proxy::route(&secure, variable).unwrap(), None).await.err().unwrap();
    assert!(error.to_string().contains("403"), "{error}");
    for (request, line) in
        served.join().unwrap().iter().zip(["GET http://a.invalid/b ", "CONNECT a.invalid:443 "])
    {
        assert!(
            request.starts_with(line) && request.contains("Proxy-Authorization: Basic dXNlcjp3b3Jk"),
            "{request}"
        );
    }
}
