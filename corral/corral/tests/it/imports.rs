//! Tests of image downloads.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use zabra_testkit::eventually;

use crate::cloud::Cloud;

/// Registers a template and returns its `id=` parameter.
fn register(cloud: &Cloud, url: &str, more: &[&str]) -> String {
    let url = format!("url={url}");
    let words = ["registerTemplate", "name=image", "format=RAW", "hypervisor=KVM", &url];
    let answer = cloud.api(&[&words, more].concat());
    format!("id={}", answer["template"][0]["id"].as_str().unwrap())
}

fn await_status(cloud: &Cloud, id: &str, expected: &str) {
    eventually(expected, || {
        let listed = cloud.api(&["listTemplates", "templatefilter=all", id]);
        listed["template"][0]["status"].as_str().unwrap().contains(expected).then_some(())
    });
}

/// Accepts an HTTP request and sends only the first two bytes of a four-byte response body, so that the
/// download stays in progress.
fn begin_answer(server: &TcpListener) -> TcpStream {
    let (mut client, _) = eventually("a request", || server.accept().ok());
    client.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    assert!(client.read(&mut [0; 4096]).unwrap() > 0);
    client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndi").unwrap();
    client
}

#[test]
fn slow_image_download_does_not_block_other_downloads_and_stops_when_its_template_is_deleted() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let url = format!("http://{}/image", server.local_addr().unwrap());
    let (first, mut first_client) = (register(&cloud, &url, &[]), begin_answer(&server));
    let (second, mut second_client) = (register(&cloud, &url, &[]), begin_answer(&server));
    let third = register(&cloud, &url, &[]);

    let file = data.path().join("local");
    std::fs::write(&file, "disk").unwrap();
    await_status(&cloud, &register(&cloud, &format!("file://{}", file.display()), &[]), "Complete");
    assert!(server.accept().is_err(), "an account has at most two downloads");

    cloud.api(&["deleteTemplate", &first]);
    let ended = first_client.read(&mut [0]).map_err(|error| error.kind());
    assert!(matches!(ended, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)), "{ended:?}");
    begin_answer(&server).write_all(b"sk").unwrap();
    await_status(&cloud, &third, "Complete");

    cloud.api(&["updateTemplate", &second, "name=renamed"]);
    second_client.write_all(b"sk").unwrap();
    await_status(&cloud, &second, "Complete");
    assert!(server.accept().is_err(), "a rename does not repeat the download");
    let files = std::fs::read_dir(data.path().join("images")).unwrap().map(|it| it.unwrap().path());
    let unfinished = Vec::from_iter(files.filter(|file| file.extension().is_none_or(|it| it != "qcow2")));
    assert!(unfinished.is_empty(), "{unfinished:?}");
}

#[test]
fn image_with_wrong_checksum_is_rejected() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let file = data.path().join("local");
    let (url, checksum) = (format!("file://{}", file.display()), "checksum=900150983cd24fb0d6963f7d28e17f72");
    for (content, status) in [("abc", "Complete"), ("abd", "the checksum of the image is {MD5}4911e516")] {
        std::fs::write(&file, content).unwrap();
        await_status(&cloud, &register(&cloud, &url, &[checksum]), status);
    }
}
