//! The key of the `details` parameter that chooses a VM's hardware profile, and the profile of a new VM.

use corral_model::{HardwareProfile, Notes};

use crate::context::request::Request;
use crate::error::ApiError;

pub(crate) const KEY: &str = "hardwareProfile";

/// The setting in a template's notes which says that its system ran with the profile `windows`.
const RAN_AS_WINDOWS: &str = "corralwindows";

/// Returns the profile that the request's `details` ask for.
pub(crate) fn requested(request: &Request<'_>) -> Result<Option<HardwareProfile>, ApiError> {
    let details = request.parameters.pairs("details")?;
    let found = details.iter().find(|(name, value)| name.eq_ignore_ascii_case(KEY) && !value.is_empty());
    let Some((_, name)) = found else { return Ok(None) };
    let profile = HardwareProfile::named(name).ok_or_else(|| {
        ApiError::parameter(format_args!(
            "there is no hardware profile named {name}; use standard, windows or legacy"
        ))
    })?;
    Ok(Some(profile))
}

/// Returns the profile of a new VM, given the notes and the name of the OS type of its template or ISO.
pub(crate) fn for_new_vm(
    request: &Request<'_>,
    template: Option<&Notes>,
    os: &str,
) -> Result<HardwareProfile, ApiError> {
    Ok(match requested(request)? {
        Some(profile) => profile,
        None if os.starts_with("Windows")
            || template.is_some_and(|it| it.settings.contains_key(RAN_AS_WINDOWS)) =>
        {
            HardwareProfile::Windows
        }
        None => HardwareProfile::Standard,
    })
}

/// Marks a template that is made from the root volume of a Windows VM, whose OS type may not name Windows. If that VM is
/// gone, its own template `parent` decides.
pub(crate) fn inherit(template: &mut Notes, profile: Option<HardwareProfile>, parent: Option<&Notes>) {
    let of_parent = || parent.is_some_and(|it| it.settings.contains_key(RAN_AS_WINDOWS));
    if profile.map_or_else(of_parent, |it| it == HardwareProfile::Windows) {
        template.settings.insert(RAN_AS_WINDOWS.into(), true.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_of_a_removed_vm_inherits_windows_from_its_parent() {
        let [mut parent, mut child, mut of_linux] = [(); 3].map(|()| Notes::default());
        inherit(&mut parent, Some(HardwareProfile::Windows), None);
        inherit(&mut child, None, Some(&parent));
        inherit(&mut of_linux, Some(HardwareProfile::Standard), Some(&parent));
        assert_eq!([parent, child, of_linux].map(|it| it.is_empty()), [false, false, true]);
    }
}
