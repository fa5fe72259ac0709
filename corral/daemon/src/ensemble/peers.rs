//! Queries the servers of the embedded ensemble, and changes its voters.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corral_model::Roster;
use corral_store::{Error, Store, VoterDriver};
use futures_util::future::join_all;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use zabra_client::{Client, ClientBuilder, Dial as _, Host};

use super::roster;
use super::srvr::{Answer, parse_answer};
use super::transport::Transport;
use crate::tls::keys::CloudKey;

/// How long a server gets to answer a probe for which the start of a host waits.
pub(super) const QUICK: Duration = Duration::from_secs(1);

/// How long a server gets to answer a probe if a busy server must not pass for a silent one.
pub(super) const PATIENT: Duration = Duration::from_secs(4);

/// The timeout of the short sessions that read or change the configuration.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum length of the answer to a probe.
const ANSWER_MAX: u64 = 4096;

/// A client of all servers of the embedded ensemble.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(super) transport: Transport,
    /// The login of the ensemble's super user, who alone may change the voters.
    pub(super) login: String,
}

impl Peers {
    pub(super) fn new(transport: Transport, key: &CloudKey) -> Self {
        Self { transport, login: format!("super:{}", STANDARD.encode(key.ensemble_password())) }
    }

    /// Returns the value of the servers' setting `superDigest`.
    pub(super) fn super_digest(&self) -> String {
        // ZooKeeper's digest scheme prescribes SHA-1.
        format!("super:{}", STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, self.login.as_bytes())))
    }

    /// Probes all `servers` at once.
    pub(super) async fn probe(
        &self,
        servers: &BTreeSet<SocketAddr>,
        limit: Duration,
    ) -> Vec<(SocketAddr, Answer)> {
        let ask = async |server: SocketAddr| {
            let host = Host { name: server.ip().to_string(), port: server.port() };
            let (mut stream, mut answer) = (self.transport.connect(&host, server).await.ok()?, Vec::new());
            stream.write_all(b"srvr\n").await.ok()?;
            stream.flush().await.ok()?;
            // A server may close the connection without ending TLS.
            let _ = stream.take(ANSWER_MAX).read_to_end(&mut answer).await;
            Some(parse_answer(&String::from_utf8_lossy(&answer)))
        };
        let answer = async |&server: &SocketAddr| {
            (server, timeout(limit, ask(server)).await.ok().flatten().unwrap_or(Answer::Silent))
        };
        join_all(servers.iter().map(answer)).await
    }

    /// Reads the configuration of the ensemble to which `server` belongs.
    pub(super) async fn roster_at(&self, server: SocketAddr) -> Option<Roster> {
        let read = async {
            let client = self.client().connect(&server.to_string()).await?;
            let roster = read_roster(&client).await;
            let _ = client.close().await;
            roster
        };
        timeout(SESSION_TIMEOUT, read).await.ok()?.ok().filter(|roster| !roster.servers.is_empty())
    }

    fn client(&self) -> ClientBuilder {
        let client = Client::builder().dial(self.transport.clone()).session_timeout(SESSION_TIMEOUT);
        client.connect_within(SESSION_TIMEOUT).renew_expired(false)
    }
}

impl VoterDriver for Peers {
    async fn roster(&self, store: &Store) -> Result<Roster, Error> {
        Ok(read_roster(store.client()).await?)
    }

    async fn serving(&self, servers: BTreeSet<SocketAddr>) -> BTreeSet<SocketAddr> {
        let answers = self.probe(&servers, PATIENT).await.into_iter();
        answers.filter(|(_, answer)| matches!(answer, Answer::Serving(_))).map(|(server, _)| server).collect()
    }

    async fn reconfigure(
        &self,
        from: &Roster,
        to: &BTreeMap<u8, SocketAddr>,
        confirm: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let staying = from.servers.iter().filter(|(id, _)| to.contains_key(id));
        let servers = staying.map(|(_, server)| server.to_string()).collect::<Vec<_>>();
        let all = || from.servers.values().map(SocketAddr::to_string).collect();
        let servers = if servers.is_empty() { all() } else { servers };
        let client = self.client().auth("digest", self.login.clone()).connect(&servers.join(",")).await?;
        let change = async {
            confirm.await?;
            client.reconfig().members(roster::lines(to)).version(from.version).await?;
            Ok(())
        };
        let changed = change.await;
        let _ = client.close().await;
        changed
    }
}

/// Reads the committed configuration. That of a standalone server is empty.
async fn read_roster(client: &Client) -> Result<Roster, zabra_client::Error> {
    client.sync("/").await?;
    let (text, _) = client.config().await?;
    Ok(roster::parse(&String::from_utf8_lossy(&text)).unwrap_or_default())
}
