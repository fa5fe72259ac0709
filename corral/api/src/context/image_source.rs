//! The parameters that describe a disk image to download, for a template or a volume.

use corral_model::{ImageFormat, Role};

use crate::context::request::Request;
use crate::error::ApiError;

/// The maximum length of an image URL, in characters.
const URL_MAX: usize = 2048;

/// Reads the `url` parameter, with its scheme in lower case.
/// `action` is a phrase such as "upload volumes", for error messages.
pub(crate) fn image_url(request: &Request<'_>, action: &str) -> Result<String, ApiError> {
    let mut url = request.parameters.long_text("url", URL_MAX)?.unwrap_or_default().to_owned();
    let scheme_length = url.find(':').unwrap_or(0);
    url[..scheme_length].make_ascii_lowercase();
    if !["http://", "https://", "file:///"].iter().any(|scheme| url.starts_with(scheme)) {
        // The URL is not quoted, because it may contain a password or a Ceph key.
        return Err(invalid!("url", "must begin with http://, https:// or file:///"));
    }
    if url.starts_with("file:") && request.caller.role != Role::Admin {
        return Err(ApiError::denied(format_args!(
            "only root administrators can {action} from files on a host"
        )));
    }
    Ok(url)
}

/// The formats that records store as qcow2, so that earlier releases can read them. Hosts detect the real format.
pub(crate) const CONVERTED_FORMATS: [&str; 2] = ["VMDK", "VHDX"];

pub(crate) fn image_format(name: &str) -> Result<ImageFormat, ApiError> {
    match name.to_uppercase().as_str() {
        "QCOW2" => Ok(ImageFormat::Qcow2),
        "RAW" => Ok(ImageFormat::Raw),
        other if CONVERTED_FORMATS.contains(&other) => Ok(ImageFormat::Qcow2),
        other => Err(invalid!("format" = other, "must be QCOW2, RAW, VMDK or VHDX")),
    }
}
