//! The names of VMs, which are also the host names of their guests.

/// Checks the syntax of a VM's name.
///
/// # Errors
/// The rules for such names, for the user.
pub(crate) fn check_host_name(name: &str) -> Result<(), String> {
    let is_fine = name.len() <= 63
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && !name.ends_with('-')
        && name.chars().all(|character| character.is_ascii_alphanumeric() || character == '-');
    if is_fine {
        return Ok(());
    }
    Err(format!(
        "the name {name:?} is not a valid host name: use up to 63 letters, digits and hyphens, and begin with a letter"
    ))
}
