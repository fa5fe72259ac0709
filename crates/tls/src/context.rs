//! Settings and stores made into configurations of rustls.

use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::{PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig, SignatureScheme};

use crate::certificate::{CertificateSummary, Holder, chain_of, parse};
use crate::error::{StoreFault, TlsError};
use crate::inspect::{Inspection, Inspector};
use crate::name::java_name;
use crate::options::{Prefix, StoreOptions, TlsOptions};
use crate::peer::{Identifier, Peer, WrongName};
use crate::protocols::spoken;
use crate::staple::Stapler;
use crate::store::{KeyEntry, Role, open};
use crate::verify::{Anchors, Judge, PublicKey, Purpose, Revocation, Untrusted};

/// How long the files are believed to be as they were.
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// When an expiry is worth a word.
const EXPIRES_SOON: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Where the system keeps the authorities that it trusts, which count where no trust store is set, as Java's own do for Java.
/// They prove who a server is to its clients, but let nobody into a port.
const SYSTEM_STORES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// TLS for one kind of connection. Ask it anew for each connection: it follows changes of its files, and connections that exist go
/// on with what they began with.
#[derive(Debug)]
pub struct TlsContext {
    options: TlsOptions,
    identifier: Identifier,
    notices: Vec<String>,
    revocation: Option<Arc<Revocation>>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    current: Configs,
    stamps: Vec<Stamp>,
    looked: Instant,
}

/// What tells that a file is another one than before.
#[derive(Debug, PartialEq, Eq)]
struct Stamp(PathBuf, Option<(SystemTime, u64)>);

#[derive(Clone, Debug)]
struct Configs {
    /// None without a key of our own.
    server: Option<Arc<ServerConfig>>,
    client: Arc<ClientConfig>,
    /// Decides about servers.
    judge: Arc<Judge>,
    certificates: Arc<[CertificateSummary]>,
    keys: Keys,
}

impl TlsContext {
    /// Reads the stores.
    ///
    /// # Errors
    /// A store cannot be used, or a setting asks for what is not there; the error names it.
    pub fn load(options: TlsOptions) -> Result<Self, TlsError> {
        let notices = spoken(&options)?.notices;
        let identifier = Identifier::new(&options.identity)?;
        let stamps = stamps(&options);
        let asks_authorities = options.checks_revocation() || options.staples;
        let revocation = asks_authorities.then(|| Revocation::new(&options)).transpose()?.map(Arc::new);
        let current = Configs::load(&options, revocation.clone())?;
        let state = Mutex::new(State { current, stamps, looked: Instant::now() });
        Ok(Self { options, identifier, notices, revocation, state })
    }

    /// What of the settings has no effect, for the log.
    pub fn notices(&self) -> &[String] {
        &self.notices
    }

    /// The settings it was made of.
    pub fn options(&self) -> &TlsOptions {
        &self.options
    }

    /// For the next connection that somebody makes to us.
    ///
    /// # Errors
    /// There is no key store.
    pub fn server_config(&self) -> Result<Arc<ServerConfig>, TlsError> {
        self.current().server.ok_or_else(|| {
            let setting = format!("{}keyStore.location", self.options.prefix);
            TlsError::setting(setting, "is missing; a port with TLS needs a key and its certificate")
        })
    }

    /// For the next connection that we make.
    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.current().client
    }

    /// The same for a server at this address, whose certificate may be for the address in place of the name, as in Java.
    pub fn client_config_for(&self, address: IpAddr) -> Arc<ClientConfig> {
        let Configs { client, judge, .. } = self.current();
        if !judge.checks_server_names {
            return client;
        }
        let judge = Judge { address: Some(address), ..Judge::clone(&judge) };
        let mut config = ClientConfig::clone(&client);
        config.dangerous().set_certificate_verifier(Arc::new(judge));
        Arc::new(config)
    }

    /// Makes sure that there is a trust store. Without one nobody who has to show a certificate is let in.
    ///
    /// # Errors
    /// There is none.
    pub fn require_trust_store(&self) -> Result<(), TlsError> {
        if self.options.trust_store.is_set() {
            return Ok(());
        }
        let setting = format!("{}trustStore.location", self.options.prefix);
        let text = "is missing; set it to a store with the authority of those who may connect: anybody can have a certificate of \
                    a public one";
        Err(TlsError::setting(setting, text))
    }

    /// All certificates in the stores, for warnings and metrics. The first is the one that is shown to others, if there is one.
    pub fn certificates(&self) -> Arc<[CertificateSummary]> {
        self.current().certificates
    }

    /// For a connection that only looks at a server: it goes on whatever the server's certificate is, and what would have
    /// been said about it is found in the [`Inspection`].
    pub fn inspection(&self) -> (Arc<ClientConfig>, Arc<Inspection>) {
        let Configs { client, judge, .. } = self.current();
        let inspection = Arc::new(Inspection::default());
        let mut config = (*client).clone();
        config
            .dangerous()
            .set_certificate_verifier(Arc::new(Inspector { judge, inspection: Arc::clone(&inspection) }));
        (Arc::new(config), inspection)
    }

    /// What an operator should know about the certificates before others find out.
    pub fn concerns(&self) -> Vec<String> {
        let Configs { judge, keys, certificates, .. } = self.current();
        let now = SystemTime::now();
        let mut concerns = Vec::new();
        for certificate in certificates.iter() {
            let CertificateSummary { holder, subject, expires, not_after, not_before, .. } = certificate;
            let whose = match holder {
                Holder::Own => "our certificate",
                Holder::Trusted => "the trusted certificate",
            };
            if *not_after < now {
                concerns.push(format!("{whose} {subject} has expired on {expires}"));
            } else if *not_before > now {
                concerns.push(format!("{whose} {subject} is not valid yet; is the clock right?"));
            } else if *not_after < now + EXPIRES_SOON {
                concerns.push(format!("{whose} {subject} expires soon, on {expires}"));
            }
        }
        // Servers trust each other by stores with the same content, so ours tells what the others will say.
        if self.options.prefix == Prefix::Quorum
            && let Some((own, others)) = keys.0.first().and_then(|key| key.cert.split_first())
        {
            for (purpose, side) in
                [(Purpose::Server, "connect to this one"), (Purpose::Client, "this one connects to")]
            {
                if let Err(untrusted) = judge.check(own, others, purpose, &[], UnixTime::now()) {
                    concerns.push(format!(
                        "servers with this trust store that {side} will refuse it: {untrusted}"
                    ));
                }
            }
        }
        concerns
    }

    /// Checks that our own certificate, if there is one, is for one of these hosts, names or addresses.
    ///
    /// # Errors
    /// It is for none of them.
    pub fn check_own_name<'a>(&self, hosts: impl IntoIterator<Item = &'a str>) -> Result<(), Untrusted> {
        let own = Peer::of(self.current().keys.0.first().map(|key| &key.cert[..]));
        own.map_or(Ok(()), |own| own.check_name(hosts))
    }

    /// Checks that somebody who has proved his certificate on another port would be let in here. May wait for its authority.
    ///
    /// # Errors
    /// He would not.
    pub fn check_client(&self, peer: &Peer) -> Result<(), Untrusted> {
        let judge = self.current().judge;
        if !self.options.trust_store.is_set() {
            return Err(Untrusted::NoTrustStore { setting: judge.setting.clone() });
        }
        judge.check(&peer.certificate, &peer.others, Purpose::Client, &[], UnixTime::now())
    }

    /// The name of a client in access control lists, under the scheme `x509`.
    ///
    /// # Errors
    /// The settings look for a name that its certificate does not have.
    pub fn identity(&self, peer: &Peer) -> Result<String, WrongName> {
        self.identifier.name(peer)
    }

    fn current(&self) -> Configs {
        let mut state = self.state.lock();
        if state.looked.elapsed() >= LOOK_AGAIN_AFTER {
            state.looked = Instant::now();
            let stamps = stamps(&self.options);
            if stamps != state.stamps {
                match Configs::load(&self.options, self.revocation.clone()) {
                    Ok(configs) => {
                        tracing::info!(stores = %self.options.prefix, "key and trust stores have changed and are read again");
                        state.current = configs;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "a changed store cannot be used; the one before stays in use")
                    }
                }
                state.stamps = stamps;
            }
        }
        state.current.clone()
    }
}

/// How the files are now. Taken before they are read: what changes in between is read again.
fn stamps(options: &TlsOptions) -> Vec<Stamp> {
    let files = |store: &StoreOptions| [store.location.clone(), store.password_path.clone()];
    [files(&options.key_store), files(&options.trust_store)]
        .into_iter()
        .flatten()
        .flatten()
        .map(|path| {
            let metadata = fs::metadata(&path).and_then(|file| Ok((file.modified()?, file.len())));
            Stamp(path, metadata.ok())
        })
        .collect()
}

impl Configs {
    fn load(options: &TlsOptions, revocation: Option<Arc<Revocation>>) -> Result<Self, TlsError> {
        let mut certificates = Vec::new();
        let keys = Keys::load(options, &mut certificates)?;
        let anchors = load_anchors(options, &mut certificates)?;
        let judge = Judge {
            anchors: anchors.map(Arc::new),
            setting: format!("{}trustStore.location", options.prefix),
            revocation: revocation.clone().filter(|_| options.checks_revocation()),
            allows_reverse_dns: options.allow_reverse_dns,
            client_auth: options.client_auth,
            checks_server_names: options.checks_server_names(),
            address: None,
        };
        // Anybody can have a certificate of a public authority, so the system's authorities let no client in.
        let judge_of_clients = Judge {
            anchors: judge.anchors.clone().filter(|_| options.trust_store.is_set()),
            ..judge.clone()
        };
        let judge = Arc::new(judge);
        let spoken = spoken(options)?;
        let provider = Arc::new(spoken.provider);
        let unusable = |error: rustls::Error| TlsError::setting(options.prefix, error.to_string());
        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&spoken.versions)
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&judge) as _)
            .with_client_cert_resolver(Arc::new(keys.clone()));
        let mut shown: Arc<dyn ResolvesServerCert> = Arc::new(keys.clone());
        if let Some(revocation) = revocation.filter(|_| options.staples) {
            shown = Arc::new(Stapler::new(shown, judge.anchors.clone().unwrap_or_default(), revocation));
        }
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&spoken.versions)
            .map_err(unusable)?
            .with_client_cert_verifier(Arc::new(judge_of_clients))
            .with_cert_resolver(shown);
        // A resumed session skips certificate verification, so it would admit a certificate that has expired or was revoked
        // since. Connections are long-lived, so resumption would save little.
        client.resumption = Resumption::disabled();
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let server = (!keys.0.is_empty()).then(|| Arc::new(server));
        Ok(Self { server, client: Arc::new(client), certificates: certificates.into(), judge, keys })
    }
}

/// The certificates that are trusted. Without a trust store those of the system, but none between servers: each of them is a
/// client of the others, too.
fn load_anchors(
    options: &TlsOptions,
    certificates: &mut Vec<CertificateSummary>,
) -> Result<Option<Anchors>, TlsError> {
    let system = || {
        let path = SYSTEM_STORES.iter().map(PathBuf::from).find(|path| path.exists())?;
        Some(StoreOptions { location: Some(path), format: Some("PEM".to_owned()), ..StoreOptions::default() })
    };
    let (store, location) = match open(options.prefix, Role::Trust, &options.trust_store)? {
        Some(store) => (store, options.trust_store.location.clone().unwrap_or_default()),
        None if options.prefix == Prefix::Quorum => return Ok(None),
        None => {
            let Some(system) = system() else { return Ok(None) };
            // Whatever is wrong with it, nobody asked for it here.
            let Ok(Some(store)) = open(options.prefix, Role::Trust, &system) else { return Ok(None) };
            return Ok(Some(Anchors::new(store.trusted.into_iter().map(|entry| entry.certificate)).0));
        }
    };
    let summaries = store
        .trusted
        .iter()
        .filter_map(|entry| CertificateSummary::of(Holder::Trusted, &entry.alias, &entry.certificate));
    certificates.extend(summaries);
    let (anchors, bad) = Anchors::new(store.trusted.into_iter().map(|entry| entry.certificate));
    let fault = |fault| TlsError::store(format!("{}trustStore.location", options.prefix), &location, fault);
    if bad > 0 {
        return Err(fault(StoreFault::damaged(format!("{bad} of its certificates cannot be read"))));
    }
    if anchors.is_empty() {
        return Err(fault(StoreFault::NoCertificate(
            "trusted certificate; keytool -importcert puts one there, and a key does not count as one",
        )));
    }
    Ok(Some(anchors))
}

/// Our keys, each with its certificates. The first that the other side understands is taken.
#[derive(Clone, Debug)]
struct Keys(Arc<[Arc<CertifiedKey>]>);

impl Keys {
    fn load(options: &TlsOptions, certificates: &mut Vec<CertificateSummary>) -> Result<Self, TlsError> {
        let Some(store) = open(options.prefix, Role::Key, &options.key_store)? else {
            return Ok(Self(Arc::new([])));
        };
        let location = options.key_store.location.clone().unwrap_or_default();
        let fault = |fault| TlsError::store(format!("{}keyStore.location", options.prefix), &location, fault);
        if store.keys.is_empty() {
            let hint =
                if store.trusted.is_empty() { "" } else { ", only certificates: is it the trust store?" };
            return Err(fault(StoreFault::NoKey(hint)));
        }
        let mut keys = Vec::new();
        for entry in store.keys {
            let alias = entry.alias.clone();
            let key = certified(entry).map_err(fault)?;
            let summary = key.cert.first().and_then(|own| CertificateSummary::of(Holder::Own, &alias, own));
            keys.push((
                summary.ok_or_else(|| fault(StoreFault::damaged("its certificate cannot be read")))?,
                key,
            ));
        }
        // What is valid comes first, and among that what is so for longest.
        let now = SystemTime::now();
        keys.sort_by_key(|(summary, _)| {
            let is_valid = summary.not_before <= now && now <= summary.not_after;
            std::cmp::Reverse((is_valid, summary.not_after))
        });
        let (summaries, keys): (Vec<_>, Vec<_>) = keys.into_iter().unzip();
        certificates.extend(summaries);
        Ok(Self(keys.into_iter().map(Arc::new).collect()))
    }

    fn for_schemes(&self, schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.iter().find(|key| key.key.choose_scheme(schemes).is_some()).cloned()
    }
}

/// Finds the certificate of a key.
fn certified(KeyEntry { alias, key, certificates }: KeyEntry) -> Result<CertifiedKey, StoreFault> {
    let subject = certificates.first().and_then(parse).map(|own| java_name(own.subject()));
    let subject = subject.ok_or(StoreFault::NoCertificate("certificate for its private key"))?;
    let is_pkcs8 = matches!(key, PrivateKeyDer::Pkcs8(_));
    let key = crate::protocols::provider().key_provider.load_private_key(key).map_err(|_| {
        let other = if is_pkcs8 { "" } else { ", or convert it with openssl pkcs8 -topk8" };
        StoreFault::Unsupported(format!(
            "its private key {alias} of {subject} is of a kind that cannot be used here; make one with RSA and 2048 to 4096 \
             bits, with EC and the curve secp256r1 or secp384r1, or with Ed25519{other}"
        ))
    })?;
    let public = key.public_key().and_then(|info| PublicKey::of_der(&info));
    let chain = public.map(|public| chain_of(&public, &certificates)).unwrap_or_default();
    if chain.is_empty() {
        return Err(StoreFault::Mismatch { alias, subject });
    }
    Ok(CertifiedKey::new(chain, key))
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.for_schemes(hello.signature_schemes())
    }
}

impl ResolvesClientCert for Keys {
    fn resolve(&self, _authorities: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.for_schemes(schemes)
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}
