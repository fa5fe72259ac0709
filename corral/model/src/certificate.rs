//! The certificates with which load balancers terminate TLS.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::id::{AccountId, CertificateId, NetworkId, RuleId};
use crate::resource::{Directory, plain_resource};
use crate::secret::{Purpose, Secret};

plain_resource!(Certificate, CertificateId, Directory::Zone("certificates"));

/// A server certificate with its private key.
///
/// The chain and the key never change, so a gateway reads the record once and does not watch it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The certificate's name, which need not be unique.
    pub name: String,
    /// The account that owns the certificate.
    pub account: AccountId,
    /// The server's certificate in PEM.
    pub leaf: String,
    /// The certificates of its issuers in PEM, each followed by its own issuer.
    pub chain: String,
    /// The unencrypted private key in PEM, sealed for [`Certificate::KEY`].
    pub key: Secret,
    /// The SHA-1 hash of the server's certificate, in CloudStack's notation.
    pub fingerprint: String,
    /// The host names and IP addresses for which the certificate is valid.
    pub hosts: Vec<String>,
    /// The end of the validity period, in milliseconds since 1970.
    pub expires_ms: i64,
    /// The load balancers that may use the certificate, each with its network. Every assignment adds to this list, so a
    /// deletion also finds the load balancers that have not reached its server's cache.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub assigned: BTreeMap<RuleId, NetworkId>,
    /// The time of the upload, in milliseconds since 1970.
    pub created_ms: i64,
}

impl Certificate {
    /// The purpose for which private keys are sealed.
    pub const KEY: Purpose = Purpose::new("private key of the certificate");
}
