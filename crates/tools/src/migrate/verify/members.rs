//! Opens sessions on each member of the ensemble.

use std::time::Duration;

use zabra_cli::client_configuration::ClientConfiguration;
use zabra_cli::credentials::Credentials;
use zabra_cli::exit::{Code, Failure};
use zabra_client::Client;
use zabra_probe::{self as probe, Release, SrvrFields};
use zabra_tree::CONFIG_PATH;
use zabra_types::{Members, ServerId};

use crate::health;
use crate::source::parse_members;
use crate::top::client_addresses;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// ZooKeeper reads one request from each connection per wake-up, so further connections make it faster. There are only
/// a few, because they count towards this host's `maxClientCnxns`.
const SPARE_SESSIONS: usize = 3;

/// A server that is serving clients, with a session that stays on it.
pub(super) struct Member {
    pub(super) address: String,
    pub(super) id: ServerId,
    pub(super) status: SrvrFields,
    /// The problems that a Zabra server reports about itself.
    pub(super) problems: Vec<String>,
    pub(super) client: Client,
    /// Further sessions on the same server.
    spares: Vec<Client>,
}

impl Member {
    /// Returns one of the sessions. Successive values of `turn` use all of them.
    pub(super) fn session(&self, turn: usize) -> &Client {
        self.spares.get(turn % (self.spares.len() + 1)).unwrap_or(&self.client)
    }

    pub(super) async fn close(&self) {
        for client in self.spares.iter().chain([&self.client]) {
            // If the request fails, the session expires.
            let _ = client.close().await;
        }
    }

    pub(super) fn has_multi_read(&self) -> bool {
        Release::of(&self.status.version).is_none_or(|release| release >= Release(3, 6, 0))
    }
}

/// The servers that were found.
#[derive(Default)]
pub(super) struct Survey {
    /// The reachable servers, each once, by id.
    pub(super) members: Vec<Member>,
    /// The other addresses that were tried, each with the reason why it has no session.
    pub(super) unreachable: Vec<(String, String)>,
    /// The ensemble's member list. ZooKeeper 3.4 does not publish it.
    pub(super) list: Option<Members>,
    /// Whether the members publish different voters or weights.
    pub(super) lists_disagree: bool,
}

impl Survey {
    /// Reads each member's list. Without dynamic reconfiguration, each server publishes its own file.
    async fn read_lists(&mut self) {
        let voting =
            |list: &Members| (list.voters().collect::<Vec<_>>(), list.groups.clone(), list.weights.clone());
        for member in &self.members {
            let Ok((text, _)) = member.client.get(CONFIG_PATH).await else { continue };
            let Some(list) = parse_members(&String::from_utf8_lossy(&text)) else { continue };
            self.lists_disagree |= self.list.as_ref().is_some_and(|known| voting(known) != voting(&list));
            // Observers need not be in every list.
            if self.list.as_ref().is_none_or(|known| list.servers.len() > known.servers.len()) {
                self.list = Some(list);
            }
        }
    }
}

/// How to connect and log in.
pub(super) struct Connector {
    pub(super) configuration: ClientConfiguration,
    pub(super) credentials: Option<Credentials>,
}

impl Connector {
    /// Connects to `addresses`, without looking for further members.
    pub(super) async fn connect(&self, addresses: &[String]) -> Survey {
        let mut survey = Survey::default();
        for address in addresses {
            self.add(&mut survey, address).await;
        }
        survey
    }

    /// Connects to the members that `survey` lacks, where their addresses can be derived. `configured` returns the
    /// member list of a local `zoo.cfg`.
    pub(super) async fn complete(&self, survey: &mut Survey, configured: impl FnOnce() -> Option<Members>) {
        survey.read_lists().await;
        survey.list = survey.list.take().or_else(configured);
        let (Some(list), Some(seed)) = (survey.list.clone(), survey.members.first()) else { return };
        let addresses = client_addresses(&list, &seed.address, self.configuration.tls_options().is_some());
        for (id, address) in addresses {
            // A given address that failed may be this member's, under another name.
            let lacking = list.servers.len().saturating_sub(survey.members.len() + survey.unreachable.len());
            let is_found = survey.members.iter().any(|member| member.id.get() & 0xff == id & 0xff);
            if let Some(address) = address.filter(|_| !is_found && lacking > 0) {
                self.add(survey, &address).await;
            }
        }
        survey.read_lists().await;
        for member in &mut survey.members {
            let listed = list.servers.keys().find(|id| id.get() & 0xff == member.id.get());
            member.id = listed.copied().unwrap_or(member.id);
        }
        survey.members.sort_by_key(|member| member.id);
    }

    async fn add(&self, survey: &mut Survey, address: &str) {
        if survey.unreachable.iter().any(|(tried, _)| tried == address) {
            return;
        }
        let member = match self.open(address).await {
            Ok(member) => member,
            Err(reason) => return survey.unreachable.push((address.to_owned(), reason)),
        };
        let Some(known) = survey.members.iter().find(|known| known.id == member.id) else {
            return survey.members.push(member);
        };
        // One server can have several addresses, but not several modes.
        if known.status.mode != member.status.mode {
            let reason = format!("has the same id as {}", known.address);
            survey.unreachable.push((member.address.clone(), reason));
        }
        member.close().await;
    }

    /// Fails if a member's mode is not the one that it had at the start.
    pub(super) async fn check_modes(&self, members: &[Member]) -> Result<(), Failure> {
        for Member { address, status, .. } in members {
            let now = probe::query_srvr(&*self.configuration.dial(), address).await;
            if now.mode() != Some(&status.mode) {
                let text = format!(
                    "{address} changed from {} to {now} during the comparison. Run the command again before you replace a server",
                    status.mode
                );
                return Err(Failure::new(Code::Unexpected, text));
            }
        }
        Ok(())
    }

    async fn open(&self, address: &str) -> Result<Member, String> {
        let dial = self.configuration.dial();
        let answer = probe::query_srvr(&*dial, address).await;
        let status = answer.srvr_fields().filter(|status| status.mode != "read-only").cloned();
        let status = status.ok_or_else(|| probe::table_state(&answer.to_string(), true))?;
        let problems = health::problems(&health::query(&*dial, address, &answer).await);
        let client = self.session(address).await?;
        // Every release starts its session ids with the low byte of its server id.
        let hint = client.session_id().server_hint();
        let mut spares = Vec::new();
        while Release::of(&status.version).is_some()
            && spares.len() < SPARE_SESSIONS
            && let Ok(Ok(spare)) = tokio::time::timeout(Duration::from_secs(1), self.session(address)).await
        {
            // A name can stand for several servers.
            if spare.session_id().server_hint() != hint {
                let _ = spare.close().await;
                break;
            }
            spares.push(spare);
        }
        let id = ServerId::new(hint.into());
        Ok(Member { address: address.to_owned(), id, status, problems, client, spares })
    }

    async fn session(&self, address: &str) -> Result<Client, String> {
        let mut builder = self.configuration.apply(Client::builder()).connect_within(CONNECT_TIMEOUT);
        if let Some(Credentials { scheme, auth }) = &self.credentials {
            builder = builder.auth(scheme, auth.as_bytes());
        }
        builder.renew_expired(false).connect(address).await.map_err(|error| error.to_string())
    }
}
