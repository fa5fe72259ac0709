//! Decides which differences between a release and the current code are breaking changes.

use crate::Result;
use crate::entries::Entries;

/// The separator that marks a mandatory parameter in an interface description, as in
/// `createDomain requires name`.
const REQUIRES: &str = " requires ";

/// The compatibility rules for one public interface, such as the CLI or the HTTP API.
#[derive(Clone, Copy)]
pub(crate) struct Rules {
    /// Returns whether `entry`, an interface element of the previous release, may be missing from the current
    /// interface without breaking compatibility.
    pub(crate) may_be_absent: fn(current: &Entries, entry: &str) -> bool,
    /// Returns whether adding `entry` to an interface breaks programs written for the previous release, as a
    /// new mandatory argument would.
    pub(crate) addition_breaks: fn(released: &Entries, entry: &str) -> bool,
}

impl Rules {
    /// The compatibility rules for every public interface except the Rust API.
    ///
    /// An input may become optional, but not mandatory. A field that was `null` in a release has no known
    /// type, so any current type is compatible.
    pub(crate) const DEFAULT: Self = Self {
        may_be_absent: |current, entry| {
            let has_field = |field| current.after(&format!("{field}: ")).next().is_some();
            entry.contains(REQUIRES) || entry.strip_suffix(": null").is_some_and(has_field)
        },
        addition_breaks: |released, entry| {
            entry.split_once(REQUIRES).is_some_and(|(owner, _)| {
                released.contains(owner) || released.after(&format!("{owner}: ")).next().is_some()
            })
        },
    };
}

/// Compares the current version of a public interface with the released one. Returns a summary, or an error that
/// lists the breaking changes.
pub(crate) fn with_release(
    released: &Entries,
    current: &Entries,
    accepted: &Entries,
    rules: Rules,
) -> Result<String> {
    if released.is_empty() {
        return Err("the record is empty; restore testing/promises/records from git".into());
    }
    if current.is_empty() {
        return Err("observed no entries; check that the surface's observer still finds its input".into());
    }
    let missing = released
        .iter()
        .filter(|entry| !current.contains(entry) && !(rules.may_be_absent)(current, entry))
        .map(|entry| ("removed or changed", entry));
    let added = current
        .iter()
        .filter(|entry| !released.contains(entry) && (rules.addition_breaks)(released, entry))
        .map(|entry| ("incompatible addition", entry));
    let found = missing.chain(added).filter(|(_, entry)| !accepted.contains(entry));
    let breaks: Vec<_> = found.map(|(kind, entry)| format!("  {kind}: {entry}")).collect();
    if !breaks.is_empty() {
        return Err(format!(
            "incompatible with the previous release\n{}\n  Restore the old interface, or list each entry with a \
             reason in testing/promises/accepted.txt.",
            breaks.join("\n")
        )
        .into());
    }
    Ok(format!("{} entries now, {} in the previous release", current.len(), released.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(released: &str, current: &str, accepted: &str) -> Result<String> {
        with_release(
            &Entries::parse(released),
            &Entries::parse(current),
            &Entries::parse(accepted),
            Rules::DEFAULT,
        )
    }

    fn passes(released: &str, current: &str) -> bool {
        compare(released, current, "").is_ok()
    }

    #[test]
    fn adding_a_flag_is_compatible_but_removing_one_is_not() {
        assert!(passes("ls", "ls\nls --all"));
        let error = compare("ls\nls --all", "ls", "").unwrap_err().to_string();
        assert!(error.contains("removed or changed: ls --all"), "{error}");
    }

    #[test]
    fn changing_a_field_type_is_a_breaking_change_unless_the_old_type_was_null() {
        assert!(!passes("$.id: number", "$.id: string"));
        assert!(!passes("$.id: number", "$.id: null"));
        assert!(passes("$.id: null", "$.id: string"));
        assert!(!passes("$.id: null", "$.identity: string"));
    }

    #[test]
    fn making_an_input_optional_is_compatible_but_making_it_mandatory_is_not() {
        assert!(passes("run\nrun requires name", "run"));
        assert!(!passes("run", "run\nrun requires name"));
        assert!(!passes("body $: object", "body $: object\nbody $ requires name"));
        assert!(passes("run", "run\nstop\nstop requires name"));
    }

    #[test]
    fn compatibility_check_allows_a_breaking_change_that_is_listed_as_accepted() {
        assert!(compare("ls\nrm", "ls", "# A reason.\nrm").is_ok());
        assert!(compare("ls\nrm\nmv", "ls", "rm").is_err());
    }

    #[test]
    fn comparison_fails_if_current_or_released_interface_is_empty() {
        assert!(compare("ls", "", "ls").is_err());
        assert!(!passes("", "ls"));
    }
}
