//! The state that a handler works with, and lookups in it that check the caller's access.

pub(crate) mod acting;
pub(crate) mod api;
pub(crate) mod backups;
pub(crate) mod console_access;
pub(crate) mod devices;
pub(crate) mod download_access;
pub(crate) mod hardware_profile;
pub(crate) mod image_source;
pub(crate) mod ipv6_rules;
pub(crate) mod kept_macs;
pub(crate) mod networks;
pub(crate) mod projects;
pub(crate) mod request;
pub(crate) mod stored;
pub(crate) mod user_data;
pub(crate) mod volumes;
pub(crate) mod vpcs;
