//! Reads the serial log of a VM on this host.

use std::io::ErrorKind;
use std::path::Path;

use corral_daemon::Failure;

use crate::output::print_notice;

/// Reads a VM's log, including the parts that `virtlogd` has rotated out. Returns `None` if there is no log.
pub(crate) fn read(data: &Path, id: &str) -> Result<Option<Vec<u8>>, Failure> {
    let (mut text, mut denied) = (None::<Vec<u8>>, None);
    for suffix in [".2", ".1", ".0", ""] {
        let file = data.join(format!("logs/{id}.log{suffix}"));
        match std::fs::read(&file) {
            Ok(part) => text.get_or_insert_default().extend(part),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) if error.kind() == ErrorKind::PermissionDenied => denied = Some(file),
            Err(error) => return Err(Failure::file("read", &file)(error)),
        }
    }
    let Some(file) = denied else { return Ok(text) };
    let advice = format!("only root can read the VM's latest serial output, in {}; use sudo", file.display());
    if text.is_none() {
        return Err(Failure::Local(advice));
    }
    print_notice(format_args!("{advice}"));
    Ok(text)
}
