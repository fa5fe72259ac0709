//! Tests of the HTTP route that serves extracted volumes, with simulated storage.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::cloud::Cloud;
use crate::networks::id;
use crate::user::{User, text};

/// Sends a request, and returns the head of the response in lower case, and its body.
pub(crate) fn request(method: &str, url: &str, headers: &str) -> (String, Vec<u8>) {
    let (host, path) = url.strip_prefix("http://").unwrap().split_once('/').unwrap();
    let mut stream = TcpStream::connect(host).unwrap();
    write!(stream, "{method} /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\r\n")
        .unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    let body = response.split_off(response.windows(4).position(|it| it == b"\r\n\r\n").unwrap() + 4);
    (String::from_utf8(response).unwrap().to_lowercase(), body)
}

#[test]
fn extracted_volume_is_served_whole_or_in_ranges_and_only_with_its_token() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let (admin, file) = (User::admin(&cloud), data.path().join("image"));
    std::fs::write(&file, "anything").unwrap();
    let zone = admin.zone();
    let upload = format!("uploadVolume name=data format=RAW zoneid={zone} url=file://{}", file.display());
    let volume = id(&admin.send(&upload)["volume"]);
    let extracted = admin.send(&format!("extractVolume id={volume} zoneid={zone} mode=HTTP_DOWNLOAD"));
    let url = text(&extracted["volume"]["url"]);

    let (head, image) = request("GET", url, "");
    let length = format!("content-length: {}\r\n", image.len());
    assert!(
        head.starts_with("http/1.1 200") && head.contains(&length) && image.starts_with(b"QFI\xfb"),
        "{head}"
    );
    let (head, body) = request("HEAD", url, "");
    assert!(head.contains(&length) && body.is_empty(), "{head}");

    let (head, body) = request("GET", url, "Range: bytes=2-29\r\n");
    assert!(head.starts_with("http/1.1 206") && head.contains("content-range: bytes 2-29/"), "{head}");
    assert_eq!(body, image[2..30]);
    assert!(request("GET", url, "Range: bytes=2-29\r\nIf-Range: \"another file\"\r\n").1 == image);
    assert!(request("GET", url, "Range: bytes=99999999-\r\n").0.starts_with("http/1.1 416"));

    let [_, token, job] = url.rsplit('/').take(3).collect::<Vec<_>>()[..] else { panic!("{url}") };
    for wrong in [url.replace(token, &token[1..]), url.replace(job, &volume), url.replace(job, "no-id")] {
        assert!(request("GET", &wrong, "").0.starts_with("http/1.1 404"), "{wrong}");
    }
}

#[test]
fn root_volume_of_another_accounts_template_is_extractable_only_if_allowed_even_after_the_templates_deletion()
{
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (ada, zone) = (admin.create_account("ada"), admin.zone());
    for (name, is_extractable) in [("closed", "false"), ("open", "true")] {
        let flags = [("ispublic", "true"), ("isextractable", is_extractable)];
        let template = id(&admin.register(data.path(), name, &flags));
        let vm = id(&ada.deploy(&[("templateid", &template)]));
        ada.send(&format!("stopVirtualMachine id={vm}"));
        let root = id(&ada.send(&format!("listVolumes virtualmachineid={vm}"))["volume"][0]);
        let extract = format!("extractVolume id={root} zoneid={zone} mode=HTTP_DOWNLOAD");
        let check = || match is_extractable {
            "true" => assert!(ada.send(&extract)["volume"]["url"].is_string()),
            _ => ada.refused(&extract, 531, "not extractable"),
        };
        check();
        admin.send(&format!("deleteTemplate id={template} forced=true"));
        check();
    }
}
