//! Builds rustls configurations from TLS settings and stores.

use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::{ClientConfig, ServerConfig};

use crate::certificate::{CertificateRole, CertificateSummary};
use crate::error::{StoreFault, TlsError};
use crate::inspect::{Inspection, Inspector};
use crate::keys::{Keys, secp521r1};
use crate::options::{ClientAuth, Prefix, StoreOptions, TlsOptions};
use crate::peer::{IdentityError, IdentityExtractor, Peer};
use crate::protocols::{EnabledProtocols, enabled_protocols};
use crate::staple::Stapler;
use crate::store::{StoreRole, open};
use crate::verify::{Anchors, CertificateVerifier, Purpose, RevocationChecker, Untrusted};

/// The minimum interval between checks for changes to the store files.
const RELOAD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long before a certificate expires to start warning.
const EXPIRES_SOON: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The maximum total size in bytes of the CA names that a server lists when it requests a client certificate.
/// The limit exists because Java rejects handshake messages above 32 KiB.
const CA_NAMES_MAX: usize = 30 * 1024;

/// Locations of the system CA bundle, which is used when no trust store is set, like Java's `cacerts`. These
/// CAs only verify servers, never client certificates.
const SYSTEM_STORES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The TLS configuration for one group of connections: client, quorum or metrics. Request a rustls
/// configuration for each new connection, because the key store and trust store are reloaded when their files
/// change. Existing connections keep the configuration that they started with.
#[derive(Debug)]
pub struct TlsContext {
    options: TlsOptions,
    identifier: IdentityExtractor,
    notices: Vec<String>,
    revocation: Option<Arc<RevocationChecker>>,
    state: Mutex<ReloadState>,
}

#[derive(Debug)]
struct ReloadState {
    current: Configs,
    stamps: Vec<FileStamp>,
    last_checked: Instant,
    /// Whether this TLS context is used by a listening port. If so, a reload of the key store or trust store
    /// is rejected when the new files would make it impossible to accept connections.
    serves: bool,
}

/// A file's path, modification time and size, used to detect changes.
#[derive(Debug, PartialEq, Eq)]
struct FileStamp(PathBuf, Option<(SystemTime, u64)>);

#[derive(Clone, Debug)]
struct Configs {
    server: Result<Arc<ServerConfig>, CannotServe>,
    server_notices: Arc<[String]>,
    client: Arc<ClientConfig>,
    /// The verifier for server certificates.
    verifier: Arc<CertificateVerifier>,
    certificates: Arc<[CertificateSummary]>,
    keys: Keys,
}

/// An error for TLS settings that work for outgoing connections but not for accepting connections, for
/// example because no key store is set.
#[derive(Clone, Debug)]
struct CannotServe {
    setting: String,
    text: String,
}

impl From<CannotServe> for TlsError {
    fn from(CannotServe { setting, text }: CannotServe) -> Self {
        Self::Setting { setting, text }
    }
}

impl TlsContext {
    /// Loads the key store and the trust store.
    ///
    /// # Errors
    /// Fails if a store is unusable or a setting is invalid or unsupported. The error names the setting.
    pub fn load(options: TlsOptions) -> Result<Self, TlsError> {
        let mut notices = enabled_protocols(&options)?.notices;
        let identifier = IdentityExtractor::new(&options.identity)?;
        let stamps = stamps(&options);
        let needs_revocation = options.checks_revocation() || options.staples;
        let revocation =
            needs_revocation.then(|| RevocationChecker::new(&options)).transpose()?.map(Arc::new);
        let current = Configs::load(&options, revocation.clone(), &mut notices)?;
        let state = Mutex::new(ReloadState { current, stamps, last_checked: Instant::now(), serves: false });
        Ok(Self { options, identifier, notices, revocation, state })
    }

    /// Returns warnings about settings that have no effect, for the log.
    pub fn notices(&self) -> &[String] {
        &self.notices
    }

    /// Returns warnings about problems that will make some or all incoming TLS handshakes fail if this
    /// context is used for a listening port.
    pub fn server_notices(&self) -> Arc<[String]> {
        self.current().server_notices
    }

    /// Returns the settings that this context was created from.
    pub fn options(&self) -> &TlsOptions {
        &self.options
    }

    /// Returns the configuration for the next incoming connection.
    ///
    /// # Errors
    /// Fails if there is no key store, or if no cipher suite is compatible with its keys.
    pub fn server_config(&self) -> Result<Arc<ServerConfig>, TlsError> {
        let config = self.current().server?;
        self.state.lock().serves = true;
        Ok(config)
    }

    /// Checks that a private key is configured for a listening port. Does not check that the enabled cipher
    /// suites work with that key.
    ///
    /// # Errors
    /// Fails if no key store is set.
    pub fn require_key(&self) -> Result<(), TlsError> {
        let Configs { server, keys, .. } = self.current();
        match server {
            Err(cause) if keys.default_for(Purpose::Server).is_none() => Err(cause.into()),
            _ => Ok(()),
        }
    }

    /// Returns the configuration for the next outgoing connection.
    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.current().client
    }

    /// Returns the TLS client configuration for connecting to the server at `address`. As in Java, the
    /// server's certificate may match that IP address instead of the host name.
    pub fn client_config_for(&self, address: IpAddr) -> Arc<ClientConfig> {
        let Configs { client, verifier, .. } = self.current();
        if !verifier.checks_server_names {
            return client;
        }
        let verifier =
            CertificateVerifier { address: Some(address), ..CertificateVerifier::clone(&verifier) };
        let mut config = ClientConfig::clone(&client);
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
        Arc::new(config)
    }

    /// Checks that a trust store is configured. Without one, every client certificate is rejected.
    ///
    /// # Errors
    /// Fails if no trust store is set.
    pub fn require_trust_store(&self) -> Result<(), TlsError> {
        if self.options.trust_store.is_set() {
            return Ok(());
        }
        let setting = format!("{}trustStore.location", self.options.prefix);
        let text = "is missing; set it to a store with the CA that issues client certificates (public CAs are not trusted \
                    for this, because anyone can get a certificate from them)";
        Err(TlsError::setting(setting, text))
    }

    /// Returns all certificates in the stores, for warnings and metrics. The default certificate presented to
    /// peers comes first, if there is one.
    pub fn certificates(&self) -> Arc<[CertificateSummary]> {
        self.current().certificates
    }

    /// Returns a configuration for diagnostic connections. It accepts any server certificate, and records the
    /// verification results in the [`Inspection`].
    pub fn inspection(&self) -> (Arc<ClientConfig>, Arc<Inspection>) {
        let Configs { client, verifier, .. } = self.current();
        let inspection = Arc::new(Inspection::default());
        let mut config = (*client).clone();
        config
            .dangerous()
            .set_certificate_verifier(Arc::new(Inspector { verifier, inspection: Arc::clone(&inspection) }));
        (Arc::new(config), inspection)
    }

    /// Returns warnings about certificates that are expired, not yet valid or about to expire, or that quorum
    /// peers will reject.
    pub fn certificate_warnings(&self) -> Vec<String> {
        let Configs { verifier, keys, certificates, .. } = self.current();
        let now = SystemTime::now();
        let mut concerns = Vec::new();
        for certificate in certificates.iter() {
            let CertificateSummary { role: holder, subject, expires, not_after, not_before, .. } =
                certificate;
            let whose = match holder {
                CertificateRole::Own => "our certificate",
                CertificateRole::Trusted => "the trusted certificate",
            };
            if *not_after < now {
                concerns.push(format!("{whose} {subject} expired on {expires}"));
            } else if *not_before > now {
                concerns.push(format!("{whose} {subject} is not valid yet; check the system clock"));
            } else if *not_after < now + EXPIRES_SOON {
                concerns.push(format!("{whose} {subject} expires soon, on {expires}"));
            }
        }
        // Quorum peers normally have identical trust stores, so checking against ours predicts whether they
        // accept our certificate.
        if self.options.prefix == Prefix::Quorum {
            for (purpose, side) in [(Purpose::Server, "server"), (Purpose::Client, "client")] {
                if let Some((own, others)) =
                    keys.default_for(purpose).and_then(|key| key.certified.cert.split_first())
                    && let Err(untrusted) = verifier.check(own, others, purpose, &[], UnixTime::now())
                {
                    concerns.push(format!(
                        "quorum peers with the same trust store will reject our certificate as a {side} certificate: {untrusted}"
                    ));
                }
            }
        }
        concerns
    }

    /// Checks that our own certificate, if any, is valid for one of the given host names or IP addresses.
    ///
    /// # Errors
    /// Fails if the certificate matches none of them.
    pub fn check_own_name<'a>(&self, hosts: impl IntoIterator<Item = &'a str>) -> Result<(), Untrusted> {
        let own =
            Peer::of(self.current().keys.default_for(Purpose::Server).map(|key| &key.certified.cert[..]));
        own.map_or(Ok(()), |own| own.check_name(hosts))
    }

    /// Checks whether this TLS context trusts the certificate of a client that connected through a port with
    /// different TLS settings. May block on a CRL or OCSP request.
    ///
    /// # Errors
    /// Fails if the certificate would be rejected.
    pub fn check_client(&self, peer: &Peer) -> Result<(), Untrusted> {
        let verifier = self.current().verifier;
        if !self.options.trust_store.is_set() {
            return Err(Untrusted::NoTrustStore { setting: verifier.setting.clone() });
        }
        verifier.check(&peer.certificate, &peer.others, Purpose::Client, &[], UnixTime::now())
    }

    /// Returns the client's identity for `x509` ACL entries.
    ///
    /// # Errors
    /// Fails if the certificate does not have the subject alternative name that the settings select.
    pub fn identity(&self, peer: &Peer) -> Result<String, IdentityError> {
        self.identifier.name(peer)
    }

    fn current(&self) -> Configs {
        let mut state = self.state.lock();
        if state.last_checked.elapsed() >= RELOAD_CHECK_INTERVAL {
            state.last_checked = Instant::now();
            let stamps = stamps(&self.options);
            if stamps != state.stamps {
                let mut notices = Vec::new();
                let loaded = Configs::load(&self.options, self.revocation.clone(), &mut notices);
                let loaded = loaded.and_then(|configs| match &configs.server {
                    Err(cause) if state.serves => Err(cause.clone().into()),
                    _ => Ok(configs),
                });
                match loaded {
                    Ok(configs) => {
                        tracing::info!(stores = %self.options.prefix, "reloaded the key store and trust store after a file change");
                        for notice in
                            notices.iter().chain(configs.server_notices.iter().filter(|_| state.serves))
                        {
                            tracing::warn!("{notice}");
                        }
                        state.current = configs;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot reload a changed key store or trust store; keeping the previous store")
                    }
                }
                state.stamps = stamps;
            }
        }
        state.current.clone()
    }
}

/// Returns the modification times and sizes of the key store, trust store and password files. Call this
/// before reading the files, so that a file modified during the read is reloaded later.
fn stamps(options: &TlsOptions) -> Vec<FileStamp> {
    let files = |store: &StoreOptions| [store.location.clone(), store.password_path.clone()];
    [files(&options.key_store), files(&options.trust_store)]
        .into_iter()
        .flatten()
        .flatten()
        .map(|path| {
            let metadata = fs::metadata(&path).and_then(|file| Ok((file.modified()?, file.len())));
            FileStamp(path, metadata.ok())
        })
        .collect()
}

impl Configs {
    fn load(
        options: &TlsOptions,
        revocation: Option<Arc<RevocationChecker>>,
        notices: &mut Vec<String>,
    ) -> Result<Self, TlsError> {
        let keys = Keys::load(options, notices)?;
        let mut certificates: Vec<_> = keys.all().iter().map(|key| key.summary.clone()).collect();
        let anchors = load_anchors(options, &mut certificates)?;
        let verifier = CertificateVerifier {
            anchors: anchors.map(Arc::new),
            setting: format!("{}trustStore.location", options.prefix),
            revocation: revocation.clone().filter(|_| options.checks_revocation()),
            allows_reverse_dns: options.allow_reverse_dns,
            client_auth: options.client_auth,
            authorities: Arc::default(),
            checks_server_names: options.checks_server_names(),
            address: None,
        };
        // Anyone can get a certificate from a public CA, so the system CAs are never used to verify clients.
        let mut client_verifier = CertificateVerifier {
            anchors: verifier.anchors.clone().filter(|_| options.trust_store.is_set()),
            ..verifier.clone()
        };
        let mut server_notices = prepare_for_clients(&mut client_verifier);
        let verifier = Arc::new(verifier);
        let protocols = enabled_protocols(options)?;
        let can_serve = check_keys(options, &keys, &protocols, &mut server_notices);
        // Offer P-521 key exchange only as a client. A server does not need it, and any peer could use it to
        // force the slowest key exchange.
        let mut client_provider = CryptoProvider::clone(&protocols.provider);
        client_provider.kx_groups.push(&secp521r1::Group);
        let unusable = |error: rustls::Error| TlsError::setting(options.prefix, error.to_string());
        let mut client = ClientConfig::builder_with_provider(Arc::new(client_provider))
            .with_protocol_versions(&protocols.versions)
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
            .with_client_cert_resolver(Arc::new(keys.clone()));
        let mut cert_resolver: Arc<dyn ResolvesServerCert> = Arc::new(keys.clone());
        if let Some(revocation) = revocation.filter(|_| options.staples) {
            cert_resolver = Arc::new(Stapler::new(
                cert_resolver,
                verifier.anchors.clone().unwrap_or_default(),
                revocation,
            ));
        }
        let mut server = ServerConfig::builder_with_provider(Arc::new(protocols.provider))
            .with_protocol_versions(&protocols.versions)
            .map_err(unusable)?
            .with_client_cert_verifier(Arc::new(client_verifier))
            .with_cert_resolver(cert_resolver);
        // A resumed session skips certificate verification, so it would admit a certificate that has expired or was revoked
        // since. Connections are long-lived, so resumption would save little.
        client.resumption = Resumption::disabled();
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self {
            server: can_serve.map(|()| Arc::new(server)),
            server_notices: server_notices.into(),
            client: Arc::new(client),
            certificates: certificates.into(),
            verifier,
            keys,
        })
    }
}

/// Sets the CA names that the server lists when it requests a client certificate, and returns warnings about
/// the trust store.
fn prepare_for_clients(verifier: &mut CertificateVerifier) -> Vec<String> {
    let mut notices = match (&verifier.anchors, verifier.client_auth) {
        (_, ClientAuth::None) => Vec::new(),
        (None, _) => vec![
            "is missing, so every client certificate is rejected; set it, or set clientAuth to none"
                .to_owned(),
        ],
        (Some(anchors), _) => anchors.unsupported(),
    };
    let names = verifier.anchors.as_deref().map(Anchors::names).unwrap_or_default();
    // Each name is preceded by two bytes of length.
    if names.iter().map(|name| name.as_ref().len() + 2).sum::<usize>() <= CA_NAMES_MAX {
        verifier.authorities = names.into();
    } else if verifier.client_auth != ClientAuth::None {
        notices.push(
            "has too many CAs to list in the handshake, so a client with several keys may choose the wrong key"
                .to_owned(),
        );
    }
    notices.iter().map(|notice| format!("{}: {notice}", verifier.setting)).collect()
}

/// Checks that a listening port can complete a TLS handshake with these keys. Adds a warning to `notices` if
/// only some handshakes can succeed.
fn check_keys(
    options: &TlsOptions,
    keys: &Keys,
    protocols: &EnabledProtocols,
    notices: &mut Vec<String>,
) -> Result<(), CannotServe> {
    let prefix = options.prefix;
    let location = format!("{prefix}keyStore.location");
    let Some(key) = keys.default_for(Purpose::Server) else {
        let text = "is missing; a TLS port needs a private key and its certificate".to_owned();
        return Err(CannotServe { setting: location, text });
    };
    // For quorum connections, `certificate_warnings` reports an unsuitable certificate instead.
    if let (Err(wrong), false) = (&key.for_servers, prefix == Prefix::Quorum) {
        notices.push(format!("{location}: clients will reject this server's certificate: {wrong}"));
    }
    let suites = &protocols.provider.cipher_suites;
    let usable = protocols.versions.iter().filter(|version| {
        suites.iter().any(|suite| suite.version().version == version.version && keys.can_serve(*suite))
    });
    let usable = usable.count();
    if usable == protocols.versions.len() {
        return Ok(());
    }
    // TLS 1.3 cipher suites work with every key type, so the problem is with TLS 1.2.
    let is_rsa = key.certified.key.algorithm() == rustls::SignatureAlgorithm::RSA;
    let (kind, fitting) = if is_rsa { ("RSA", "RSA") } else { ("EC", "ECDSA") };
    let setting = format!("{prefix}ciphersuites");
    let text = format!(
        "no TLSv1.2 suite in this list works with the {kind} key in {location}; add TLS_ECDHE_{fitting}_WITH_AES_128_GCM_SHA256, or \
         use another type of key"
    );
    if usable == 0 {
        return Err(CannotServe { setting, text });
    }
    notices.push(format!("{setting}: {text}"));
    Ok(())
}

/// Loads the trusted CA certificates. If no trust store is configured, uses the system CAs. Quorum
/// connections are an exception and never use the system CAs, because each server also authenticates as a
/// client to the others.
fn load_anchors(
    options: &TlsOptions,
    certificates: &mut Vec<CertificateSummary>,
) -> Result<Option<Anchors>, TlsError> {
    let system = || {
        let path = SYSTEM_STORES.iter().map(PathBuf::from).find(|path| path.exists())?;
        Some(StoreOptions { location: Some(path), format: Some("PEM".to_owned()), ..StoreOptions::default() })
    };
    let (store, location) = match open(options.prefix, StoreRole::Trust, &options.trust_store)? {
        Some(store) => (store, options.trust_store.location.clone().unwrap_or_default()),
        None if options.prefix == Prefix::Quorum => return Ok(None),
        None => {
            let Some(system) = system() else { return Ok(None) };
            // The system bundle was not configured explicitly, so ignore any error in it.
            let Ok(Some(store)) = open(options.prefix, StoreRole::Trust, &system) else { return Ok(None) };
            return Ok(Some(Anchors::new(store.trusted.into_iter().map(|entry| entry.certificate)).0));
        }
    };
    let summaries = store.trusted.iter().filter_map(|entry| {
        CertificateSummary::of(CertificateRole::Trusted, &entry.alias, &entry.certificate)
    });
    certificates.extend(summaries);
    let (anchors, bad) = Anchors::new(store.trusted.into_iter().map(|entry| entry.certificate));
    let fault = |fault| TlsError::store(format!("{}trustStore.location", options.prefix), &location, fault);
    if bad > 0 {
        return Err(fault(StoreFault::damaged(format!("{bad} of its certificates cannot be read"))));
    }
    if anchors.is_empty() {
        return Err(fault(StoreFault::NoCertificate(
            "trusted certificate; add one with keytool -importcert (private key entries are not trusted)",
        )));
    }
    Ok(Some(anchors))
}
