//! Opens one session on each member of the ensemble.

use std::time::Duration;

use zabra_cli::client_configuration::ClientConfiguration;
use zabra_cli::credentials::Credentials;
use zabra_client::Client;
use zabra_probe::{self as probe, Release, SrvrFields};
use zabra_tree::CONFIG_PATH;
use zabra_types::{Members, ServerId};

use crate::health;
use crate::source::parse_members;
use crate::top::client_addresses;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A server that is serving clients, with a session that stays on it.
pub(super) struct Member {
    pub(super) address: String,
    pub(super) id: ServerId,
    pub(super) status: SrvrFields,
    /// The problems that a Zabra server reports about itself.
    pub(super) problems: Vec<String>,
    pub(super) client: Client,
}

impl Member {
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

    /// Connects to the members that `survey` lacks, where their addresses can be derived. `configured` is the member
    /// list from a local `zoo.cfg`.
    pub(super) async fn complete(&self, survey: &mut Survey, configured: Option<Members>) {
        for member in &survey.members {
            if let Ok((text, _)) = member.client.get(CONFIG_PATH).await {
                let list = parse_members(&String::from_utf8_lossy(&text));
                // Without dynamic reconfiguration, each server publishes its own file. The longest list is the safe one.
                let rank =
                    |list: &Option<Members>| list.as_ref().map(|list| (list.version, list.servers.len()));
                if rank(&list) > rank(&survey.list) {
                    survey.list = list;
                }
            }
        }
        survey.list = survey.list.take().or(configured);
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
        match self.open(address).await {
            // One server can have several addresses.
            Ok(member)
                if survey
                    .members
                    .iter()
                    .any(|it| it.id == member.id && it.status.mode == member.status.mode) =>
            {
                let _ = member.client.close().await;
            }
            Ok(member) => survey.members.push(member),
            Err(reason) => survey.unreachable.push((address.to_owned(), reason)),
        }
    }

    async fn open(&self, address: &str) -> Result<Member, String> {
        let dial = self.configuration.dial();
        let answer = probe::query_srvr(&*dial, address).await;
        let status = answer.srvr_fields().filter(|status| status.mode != "read-only").cloned();
        let status = status.ok_or_else(|| probe::table_state(&answer.to_string(), true))?;
        let problems = health::problems(&health::query(&*dial, address, &answer).await);
        let mut builder = self.configuration.apply(Client::builder()).connect_within(CONNECT_TIMEOUT);
        if let Some(Credentials { scheme, auth }) = &self.credentials {
            builder = builder.auth(scheme, auth.as_bytes());
        }
        let client =
            builder.renew_expired(false).connect(address).await.map_err(|error| error.to_string())?;
        // Every release starts its session ids with the low byte of its server id.
        let id = ServerId::new(client.session_id().server_hint().into());
        Ok(Member { address: address.to_owned(), id, status, problems, client })
    }
}
