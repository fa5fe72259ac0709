//! The operator's choices about the contents of the mirror.

/// The options that affect which znodes exist.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// Settings whose names start with one of these prefixes are treated as secrets.
    pub excluded_settings: Vec<String>,
    /// The owners whose VMs are registered as services, each `DOMAIN-ID/ACCOUNT` or a project's ID. If the
    /// list is empty, the VMs of all owners are registered.
    pub service_owners: Vec<String>,
    /// Whether each setting has a znode that accepts a new value.
    pub applies_settings: bool,
}

impl Rules {
    pub(crate) fn excludes_setting(&self, name: &str) -> bool {
        self.excluded_settings.iter().any(|prefix| name.starts_with(prefix))
    }
}
