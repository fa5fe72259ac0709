//! The commands about images.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::client::Client;
use crate::failure::Failure;
use crate::machines;

/// How often an image is asked about that is being fetched.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// The images that somebody may use, and his own that are not there yet.
pub(crate) fn all(client: &Client) -> Result<Vec<Value>, Failure> {
    let list = |filter| machines::all(client, "listTemplates", "template", &[("templatefilter", filter)]);
    let (mut images, others) = (list("self")?, list("executable")?);
    let own: Vec<_> = images.iter().map(|image| image["id"].clone()).collect();
    images.extend(others.into_iter().filter(|image| !own.contains(&image["id"])));
    Ok(images)
}

/// The id of the image that has this name or id. One that is being fetched is waited for.
pub(crate) fn find(client: &Client, name: &str) -> Result<String, Failure> {
    loop {
        let images = all(client)?;
        let id = machines::named(&images, "template", name)?;
        let image = images.iter().find(|image| image["id"] == *id);
        if image.is_none_or(|image| image["status"] != "Downloading") {
            return Ok(id);
        }
        std::thread::sleep(ASK_AGAIN);
    }
}

/// Registers an image and waits until it is there.
pub(crate) fn add(client: &Client, name: &str, source: &str, checksum: Option<&str>) -> Result<(), Failure> {
    if all(client)?.iter().any(|image| image["name"] == name) {
        return Err(Failure::Refused(format!(
            "there is an image named {name} already; corral image rm {name} removes it"
        )));
    }
    let is_address = source.contains("://");
    let url = if is_address {
        source.to_owned()
    } else {
        let file = Path::new(source).canonicalize().map_err(Failure::file("read", source))?;
        format!("file://{}", file.display())
    };
    let format = url.strip_prefix("file://").map_or("QCOW2", declared_format);
    let checksum = checksum.map(with_algorithm);
    let mut parameters = vec![("name", name), ("url", &*url), ("format", format), ("hypervisor", "KVM")];
    parameters.extend(checksum.as_deref().map(|checksum| ("checksum", checksum)));
    let template =
        client.call("registerTemplate", &parameters)?["template"][0]["id"].as_str().map(str::to_owned);
    let id = template.unwrap_or_default();
    loop {
        let template =
            &client.call("listTemplates", &[("templatefilter", "self"), ("id", &id)])?["template"][0];
        if template["isready"] == true {
            say!("{name}  {} MiB", template["size"].as_u64().unwrap_or_default() / (1024 * 1024));
            return Ok(());
        }
        let status = template["status"].as_str().unwrap_or("it was removed");
        if status != "Downloading" {
            // Nothing can be made of it.
            client.call("deleteTemplate", &[("id", &id)])?;
            return Err(Failure::Refused(status.to_owned()));
        }
        std::thread::sleep(ASK_AGAIN);
    }
}

/// The format to declare for a local file. The API requires one, but the host that fetches the image goes by its content.
fn declared_format(file: &str) -> &'static str {
    let mut magic = [0; 4];
    match File::open(file).and_then(|mut file| file.read_exact(&mut magic)) {
        Ok(()) if magic != *b"QFI\xfb" => "RAW",
        _ => "QCOW2",
    }
}

/// Prefixes a bare digest with the algorithm that its length implies. The API would read it as MD5.
fn with_algorithm(checksum: &str) -> String {
    let checksum = checksum.trim();
    let algorithm = match checksum.len() {
        _ if checksum.starts_with('{') => "",
        40 => "{SHA-1}",
        56 => "{SHA-224}",
        64 => "{SHA-256}",
        96 => "{SHA-384}",
        128 => "{SHA-512}",
        _ => "",
    };
    format!("{algorithm}{checksum}")
}
