//! The `corral image` commands.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use corral_model::TemplateId;
use serde_json::Value;

use crate::client::Client;
use crate::failure::Failure;
use crate::lookup;
use crate::terminal::escape_value;

/// How often to poll an image that is being downloaded.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The `accounttype` of the cloud's administrators.
const ADMIN: u8 = 1;

fn list(client: &Client, filter: &str) -> Result<Vec<Value>, Failure> {
    lookup::all(client, "listTemplates", "template", &[("templatefilter", filter)])
}

/// The caller's own images, and the images of other accounts that the caller may use.
fn own_and_others(client: &Client) -> Result<(Vec<Value>, Vec<Value>), Failure> {
    let (own, mut others) = (list(client, "self")?, list(client, "executable")?);
    others.retain(|other| own.iter().all(|image| image["id"] != other["id"]));
    Ok((own, others))
}

/// Returns the images that the caller may use, plus the caller's own images that are not ready yet.
pub(crate) fn all(client: &Client) -> Result<Vec<Value>, Failure> {
    let (own, others) = own_and_others(client)?;
    Ok([own, others].concat())
}

/// Finds an image by ID or name. Any account can publish an image under any name, so a name is matched
/// against the caller's own images first. If none matches, only those images of other accounts that satisfy
/// `is_trusted` are considered.
fn resolve(client: &Client, name: &str, is_trusted: impl Fn(&Value) -> bool) -> Result<Value, Failure> {
    let (mut images, others) = own_and_others(client)?;
    let is_meant = |image: &Value| image["name"] == name || image["id"] == name;
    if !images.iter().any(is_meant) {
        if name.parse::<TemplateId>().is_ok() {
            let by_id = [("templatefilter", "executable"), ("id", name)];
            images.extend(lookup::all(client, "listTemplates", "template", &by_id)?);
        } else {
            images.extend(others.iter().filter(|image| is_trusted(image)).cloned());
        }
    }
    if let Some(other) = others.iter().find(|image| is_meant(image)).filter(|_| !images.iter().any(is_meant))
    {
        let [account, id] = ["account", "id"].map(|field| escape_value(other[field].as_str().unwrap_or("-")));
        return Err(Failure::Refused(format!(
            "you have no image named {name}; the account {account} has one. If you mean that image, use its ID: {id}"
        )));
    }
    let id = lookup::id_by_name(&images, "template", name)?;
    Ok(images.into_iter().find(|image| image["id"] == id).unwrap_or_default())
}

/// Returns whether an administrator owns the image. The `isfeatured` flag is not enough to trust an image,
/// because the owner of a featured image can still rename it.
fn is_from_admin(image: &Value) -> bool {
    match &image["accounttype"] {
        // Older Corral servers do not return `accounttype`. Fall back to `isfeatured`, which only
        // administrators can set.
        Value::Null => image["isfeatured"] == true,
        account_type => *account_type == ADMIN,
    }
}

/// Returns the ID of the image to create a VM from. Waits if it is still being downloaded.
pub(crate) fn find(client: &Client, name: &str) -> Result<String, Failure> {
    loop {
        let image = resolve(client, name, is_from_admin)?;
        if image["status"] != "Downloading" {
            return Ok(image["id"].as_str().unwrap_or_default().to_owned());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Removes an image. Another account's image must be given by ID.
pub(crate) fn remove(client: &Client, name: &str) -> Result<(), Failure> {
    let image = resolve(client, name, |_| false)?;
    client.wait("deleteTemplate", &[("id", image["id"].as_str().unwrap_or_default())])?;
    say!("{name}  gone");
    Ok(())
}

/// An image file to import, as the API's parameters describe it.
pub(crate) struct Source {
    url: String,
    format: &'static str,
    checksum: Option<String>,
}

impl Source {
    pub(crate) fn new(file_or_url: &str, checksum: Option<&str>) -> Result<Self, Failure> {
        let url = if file_or_url.contains("://") {
            file_or_url.to_owned()
        } else {
            let file = Path::new(file_or_url).canonicalize().map_err(Failure::file("read", file_or_url))?;
            format!("file://{}", file.display())
        };
        let format = url.strip_prefix("file://").map_or("QCOW2", declared_format);
        Ok(Self { url, format, checksum: checksum.map(with_algorithm) })
    }

    pub(crate) fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        let checksum = self.checksum.as_deref().map(|checksum| ("checksum", checksum));
        [("url", &*self.url), ("format", self.format)].into_iter().chain(checksum)
    }
}

fn check_name_is_free(client: &Client, name: &str) -> Result<(), Failure> {
    if list(client, "self")?.iter().any(|image| image["name"] == name) {
        return Err(Failure::Refused(format!(
            "an image named {name} already exists; remove it with corral image rm {name}"
        )));
    }
    Ok(())
}

/// Creates an image from the snapshot with this ID, and waits until it is ready.
pub(crate) fn add_from_snapshot(client: &Client, name: &str, snapshot: &str) -> Result<(), Failure> {
    check_name_is_free(client, name)?;
    let started = client.call("createTemplate", &[("name", name), ("snapshotid", snapshot)])?;
    let created = client.result(&started).inspect_err(|failure| {
        if let (Failure::Refused(_), Some(id)) = (failure, started["id"].as_str()) {
            let _ = client.call("deleteTemplate", &[("id", id)]);
        }
    })?;
    say!("{name}  {} MiB", created["template"]["size"].as_u64().unwrap_or_default() / (1024 * 1024));
    Ok(())
}

/// Registers an image and waits until it is ready.
pub(crate) fn add(client: &Client, name: &str, source: &Source, uefi: bool) -> Result<(), Failure> {
    check_name_is_free(client, name)?;
    let mut parameters = vec![("name", name), ("hypervisor", "KVM")];
    parameters.extend(source.parameters());
    parameters.extend(uefi.then_some(("details[0].UEFI", "LEGACY")));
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
        let status = template["status"].as_str().unwrap_or("the image was removed");
        if status != "Downloading" {
            // The import failed, so delete the unusable template.
            client.call("deleteTemplate", &[("id", &id)])?;
            return Err(Failure::Refused(escape_value(status)));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the image format to pass to the API for a local file. The API requires this parameter, although
/// the importing host detects the real format from the file's content.
fn declared_format(file: &str) -> &'static str {
    let mut magic = [0; 4];
    match File::open(file).and_then(|mut file| file.read_exact(&mut magic)) {
        Ok(()) if magic != *b"QFI\xfb" => "RAW",
        _ => "QCOW2",
    }
}

/// Adds an algorithm prefix such as `{SHA-256}` to a plain hex digest, based on its length. Without a prefix,
/// the API assumes MD5.
fn with_algorithm(checksum: &str) -> String {
    let checksum = checksum.trim();
    let algorithm = match checksum.len() {
        _ if checksum.contains(['{', ':']) => "",
        40 => "{SHA-1}",
        56 => "{SHA-224}",
        64 => "{SHA-256}",
        96 => "{SHA-384}",
        128 => "{SHA-512}",
        _ => "",
    };
    format!("{algorithm}{checksum}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn algorithm_prefix_is_added_only_to_plain_hex_digests() {
        let (bare, named) = ("a".repeat(64), format!("sha-224:{}", "a".repeat(56)));
        assert_eq!(with_algorithm(&bare), format!("{{SHA-256}}{bare}"));
        assert_eq!(with_algorithm(&named), named);
    }

    #[test]
    fn image_counts_as_from_an_administrator_if_its_account_type_says_so_or_it_is_featured_and_has_no_account_type()
     {
        assert!(!is_from_admin(&json!({"accounttype": 0, "isfeatured": true})));
        assert!(is_from_admin(&json!({"accounttype": 1, "isfeatured": false})));
        assert!(is_from_admin(&json!({"isfeatured": true})));
        assert!(!is_from_admin(&json!({"isfeatured": false})));
    }
}
