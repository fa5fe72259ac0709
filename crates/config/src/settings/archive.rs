//! Continuous archiving of transactions to a directory or an S3 bucket.

use std::path::PathBuf;
use std::time::Duration;

use super::Secret;

/// Continuous archiving. ZooKeeper has no equivalent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Archive {
    /// The location of the archive (`archive.url`); `None` if archiving is off.
    pub url: Option<String>,
    /// How far back in time a restore from the archive must remain possible (`archive.retention`). `None`
    /// keeps all archived data.
    pub retention: Option<Duration>,
    /// The public keys, in the format of the `age` tool, with which the archive is encrypted
    /// (`archive.recipients`).
    pub recipients: Vec<String>,
    /// Whether a server without recipients may write to an encrypted archive (`archive.endEncryption`).
    pub ends_encryption: bool,
    /// The path of the private key that signs the archive's checkpoints (`archive.signingKeyFile`). If
    /// `None`, a key is generated.
    pub signing_key_file: Option<PathBuf>,
    /// The time between uploads while clients write (`archive.interval`).
    pub interval: Duration,
    /// How far the archive may fall behind before a follower takes over archiving from the leader
    /// (`archive.takeover`).
    pub takeover: Duration,
    /// The time between two checks that the archive can be restored (`archive.verifyInterval`).
    pub verify_interval: Duration,
    /// The maximum total size of old files that are spared from purging because their transactions are not
    /// archived yet (`archive.keepLogBytes`).
    pub kept_log_bytes_max: u64,
    /// Access to an `s3://` location.
    pub s3: S3Access,
}

/// Settings for accessing an S3 bucket. Fields that are `None` are taken from the standard AWS environment
/// variables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Access {
    /// The URL of an S3-compatible service (`archive.s3.endpoint`).
    pub endpoint: Option<String>,
    /// The bucket's region (`archive.s3.region`).
    pub region: Option<String>,
    /// The access key (`archive.s3.accessKeyId`).
    pub access_key_id: Option<Secret>,
    /// The secret key (`archive.s3.secretAccessKey`).
    pub secret_access_key: Option<Secret>,
    /// The token of temporary credentials (`archive.s3.sessionToken`).
    pub session_token: Option<Secret>,
    /// The CA certificates to trust for the endpoint (`archive.s3.caFile`).
    pub ca_file: Option<PathBuf>,
    /// Whether to get credentials from the cloud's metadata service (`archive.s3.instanceCredentials`).
    pub instance_credentials: bool,
}

impl Default for Archive {
    fn default() -> Self {
        Self {
            url: None,
            retention: Some(Duration::from_secs(7 * 24 * 3600)),
            recipients: Vec::new(),
            ends_encryption: false,
            signing_key_file: None,
            interval: Duration::from_secs(1),
            takeover: Duration::from_secs(30),
            verify_interval: Duration::from_secs(6 * 3600),
            kept_log_bytes_max: 10 << 30,
            s3: S3Access::default(),
        }
    }
}
