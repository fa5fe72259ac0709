//! Reads the settings and credentials of a backup repository from a request. An error never repeats a value, because
//! swapped arguments would put a secret into it.

use corral_model::{BackupRepository, HasSecret as _, HostId, RepositoryCredentials};

use crate::command::{Parameter, flag, id, text};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::parameters::Parameters;
use crate::parameters::repository_address::{self, Backend};
use crate::time::now_ms;

pub(super) const ADDRESS: Parameter =
    text("address").about("An absolute path that all hosts share, or s3:https://HOST/BUCKET/PREFIX");

pub(super) const PASSWORD: Parameter = text("corralpassword")
    .about("The password with which restic encrypts the repository; keep a copy outside the cloud");

/// The optional settings.
pub(super) const SETTINGS: &[Parameter] = &[
    text("corralaccesskey").about("The access key ID for S3"),
    text("corralsecretkey").about("The secret access key for S3"),
    text("corralregion")
        .empty_clears("The setting is optional, and can be removed")
        .about("The region of the S3 bucket"),
    text("corralcacert")
        .empty_clears("The setting is optional, and can be removed")
        .about("The CA certificates for the S3 server, in PEM; the default is each host's CAs"),
    flag("corralreadonly").narrows().about("Whether this cloud only restores from the repository"),
    id("corralprunerid")
        .empty_clears("The setting is optional, and can be removed")
        .about("The ID of the only host that removes data from the repository (see listHosts)"),
];

const S3_ONLY: [&str; 4] = ["corralaccesskey", "corralsecretkey", "corralregion", "corralcacert"];

/// The maximum length of an address, a password or a key, in characters.
const VALUE_MAX: usize = 1024;

/// The maximum length of the CA certificates, in characters.
const CA_MAX: usize = 64 * 1024;

/// Returns the spec of a repository. It keeps the values of `known` that the request omits.
pub(super) fn read(
    request: &Request<'_>,
    known: Option<&BackupRepository>,
) -> Result<BackupRepository, ApiError> {
    let parameters = request.parameters;
    let address = match (parameters.long_text(ADDRESS.name, VALUE_MAX)?, known) {
        (None, Some(known)) => known.address.clone(),
        (address, _) => repository_address::normalize(address.unwrap_or_default())?,
    };
    let backend = Backend::of(&address);
    if parameters.declares("type") && !parameters.allows("type", backend.name()) {
        return Err(invalid!(
            "type",
            "must be {} for this address. Corral mounts no file system, so mount an NFS, CIFS or CephFS share on \
             every host and pass its path",
            backend.name()
        ));
    }
    if let Some(name) = S3_ONLY.iter().find(|name| backend != Backend::S3 && parameters.is_set(name)) {
        return Err(invalid!(name, "applies only to S3, but the address is a directory"));
    }
    let in_s3 = known.filter(|_| backend == Backend::S3);
    let setting = |name, max, kept: Option<&String>| -> Result<_, ApiError> {
        Ok(if parameters.has(name) {
            parameters.long_text(name, max)?.map(Into::into)
        } else {
            kept.cloned()
        })
    };
    let credentials = serde_json::to_string(&credentials(request, backend, known)?);
    let credentials = credentials.expect("strings should serialize to JSON");
    let repository = BackupRepository {
        name: match (parameters.text("name")?, known) {
            (None, Some(known)) => known.name.clone(),
            _ => parameters.required("name")?.into(),
        },
        address,
        region: setting("corralregion", 64, in_s3.and_then(|it| it.region.as_ref()))?,
        ca: setting("corralcacert", CA_MAX, in_s3.and_then(|it| it.ca.as_ref()))?,
        credentials: request.sealer.seal(BackupRepository::PURPOSE, &credentials),
        is_read_only: parameters.flag("corralreadonly", known.is_some_and(|it| it.is_read_only)),
        pruner: if parameters.has("corralprunerid") {
            pruner(request)?
        } else {
            known.and_then(|it| it.pruner)
        },
        created_ms: known.map_or_else(now_ms, |known| known.created_ms),
    };
    check(&repository)?;
    Ok(repository)
}

/// Returns whether a request changes how agents reach or open the repository.
pub(super) fn changes_access(parameters: &Parameters) -> bool {
    [ADDRESS.name, PASSWORD.name].iter().chain(&S3_ONLY).any(|name| parameters.has(name))
}

fn credentials(
    request: &Request<'_>,
    backend: Backend,
    known: Option<&BackupRepository>,
) -> Result<RepositoryCredentials, ApiError> {
    let secret = |name: &str| match request.parameters.long_text(name, VALUE_MAX)? {
        // restic trims a password that it reads from a file, so such a password would not work everywhere.
        Some(value) if value.contains(char::is_control) || value.trim() != value => {
            Err(invalid!(name, "must be one line that does not begin or end with a space"))
        }
        value => Ok(value.map(str::to_owned)),
    };
    let opened =
        known.and_then(|known| request.sealer.open(BackupRepository::PURPOSE, &known.credentials).ok());
    let kept: RepositoryCredentials =
        opened.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default();
    let password = secret(PASSWORD.name)?.unwrap_or(kept.password);
    if password.is_empty() {
        return Err(
            ApiError::parameter("the backup repository has no password; set one").with_hint("corralpassword")
        );
    }
    let (access_key, secret_key) = match (secret("corralaccesskey")?, secret("corralsecretkey")?) {
        (None, None) if backend == Backend::S3 => (kept.access_key, kept.secret_key),
        keys => keys,
    };
    if backend == Backend::S3 && (access_key.is_none() || secret_key.is_none()) {
        return Err(ApiError::parameter(
            "a backup repository in S3 needs both an access key and a secret key; pass them",
        )
        .with_hint("corralaccesskey,corralsecretkey"));
    }
    Ok(RepositoryCredentials { password, access_key, secret_key })
}

fn pruner(request: &Request<'_>) -> Result<Option<HostId>, ApiError> {
    match request.parameters.id("corralprunerid")? {
        Some(host) if request.world.hosts.spec(host).is_none() => {
            Err(ApiError::no_such("corralprunerid", host))
        }
        host => Ok(host),
    }
}

fn check(repository: &BackupRepository) -> Result<(), ApiError> {
    let BackupRepository { name, address, region, ca, .. } = repository;
    if name.contains("://") || name.contains(char::is_control) {
        return Err(invalid!("name", "must not be a URL or have control characters"));
    }
    let is_word = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if region.as_deref().is_some_and(|region| !is_word(region) || region.starts_with('-')) {
        return Err(invalid!("corralregion", "must be a name such as eu-central-1"));
    }
    if let Some(ca) = ca {
        if !ca.contains("-----BEGIN CERTIFICATE-----") || ca.contains("PRIVATE KEY") {
            return Err(invalid!("corralcacert", "must hold certificates in PEM, and no private key"));
        }
        if !address.starts_with("s3:https:") {
            return Err(invalid!("corralcacert", "needs an address that begins with s3:https://"));
        }
    }
    Ok(())
}
