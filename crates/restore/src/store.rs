//! Opens the backup archive specified in a server's configuration.

use std::time::Duration;

use zabra_archive::{Store, StoreOptions};
use zabra_config::{Archive, Secret};

/// Opens the storage location given by `archive.url`, without contacting it. Returns `None` if archiving is
/// disabled. S3 settings that are missing from the configuration are read from the AWS environment variables.
/// `timeout` replaces the default timeout of each request.
///
/// # Errors
/// Fails if the location is invalid, or if S3 credentials are missing.
pub fn store_of(settings: &Archive, timeout: Option<Duration>) -> zabra_archive::Result<Option<Store>> {
    let Some(url) = &settings.url else { return Ok(None) };
    Store::open(url, &StoreOptions { timeout, ..store_options(settings) }.or_env()).map(Some)
}

/// Returns the `archive.s3.*` settings.
pub fn store_options(settings: &Archive) -> StoreOptions {
    let s3 = &settings.s3;
    let exposed = |secret: &Option<Secret>| secret.as_ref().map(|secret| secret.expose().to_owned());
    StoreOptions {
        endpoint: s3.endpoint.clone(),
        region: s3.region.clone(),
        access_key_id: exposed(&s3.access_key_id),
        secret_access_key: exposed(&s3.secret_access_key),
        session_token: exposed(&s3.session_token),
        ca_file: s3.ca_file.clone(),
        instance_credentials: s3.instance_credentials,
        timeout: None,
    }
}
