//! Checks the members of an ensemble after a restore.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use zabra_probe::{ProbeResult, query_srvr};
use zabra_types::{ServerId, ServerSpec, Zxid};

use super::transfer::Restored;
use super::{Remote, Server};
use crate::shared::when;

/// How long a member's number of znodes may differ from the leader's, because clients are writing.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The result of confirming that a member has the restored data.
pub(crate) struct MemberCheck {
    pub(crate) id: ServerId,
    /// The values that were compared, or the reason why the member's data is not confirmed.
    pub(crate) result: Result<&'static str, String>,
}

impl Remote {
    /// Returns the client addresses of the members, where they are known. A member without a usable port in the
    /// member list is assumed to use the same one as the leader, unless it shares its host with another member.
    pub(super) fn member_addresses(&self, leader: &Server) -> BTreeMap<ServerId, String> {
        let servers = leader.survey.members().map_or_default(|members| members.servers);
        let leader_port = leader.name.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        let address = |server: &ServerSpec| {
            let host = client_host(server)?;
            let is_alone =
                servers.values().filter(|other| client_host(other).as_ref() == Some(&host)).count() == 1;
            let uses_tls = self.configuration.tls_options().is_some();
            let listed = if uses_tls { &server.secure_client } else { &server.client }.as_ref();
            if let Some(client) = listed.filter(|client| !client.host.is_any()) {
                return Some((server.id, client.to_string()));
            }
            let port =
                listed.map(|client| client.port).or(leader_port.filter(|_| is_alone && !self.is_admin))?;
            Some((server.id, format!("{host}:{port}")))
        };
        servers.values().filter_map(address).collect()
    }

    /// Confirms for each member that it has the restored data. The leader has compared checksums where it could,
    /// and the remaining members are asked directly.
    pub(crate) fn check_members(&self, leader: &Server, restored: &Restored) -> Vec<MemberCheck> {
        let servers = leader.survey.members().map_or_default(|members| members.servers);
        let addresses = self.member_addresses(leader);
        let check = |server: ServerSpec| {
            let reported = restored.members.iter().find(|member| member.id == server.id.get());
            let finding = match reported.map(|member| member.data.as_str()) {
                Some("same") => return MemberCheck { id: server.id, result: Ok("checksums") },
                Some("absent") => "it is not connected to the leader",
                Some("pending") => "it has not finished synchronizing with the leader",
                _ => "the leader has no checksums from it",
            };
            let asked = match addresses.get(&server.id) {
                Some(address) => self.compare_count(leader, address, Zxid::from_raw(restored.last_zxid)),
                None => Err("the member list has no client address for it".to_owned()),
            };
            let result =
                asked.map(|()| "zxid and znode count").map_err(|why| format!("{finding}, and {why}"));
            MemberCheck { id: server.id, result }
        };
        servers.into_values().map(check).collect()
    }

    /// Checks that the server at `address` has reached the zxid `restored`, and has as many znodes as the leader.
    fn compare_count(&self, leader: &Server, address: &str, restored: Zxid) -> Result<(), String> {
        let start = Instant::now();
        loop {
            let answer = self.srvr(address);
            let fields =
                answer.srvr_fields().ok_or_else(|| format!("{address} cannot be checked: {answer}"))?;
            let current = self.survey(&leader.name, leader.endpoint.clone());
            let wanted =
                current.map_err(|(why, _)| format!("the leader does not answer: {why}"))?.survey.node_count;
            let problem = if !when::zxid(&fields.zxid).is_ok_and(|zxid| zxid.epoch() >= restored.epoch()) {
                format!("{address} is still at zxid {}", fields.zxid)
            } else if fields.nodes != wanted.to_string() {
                format!("{address} has {} znodes, but the leader has {wanted}", fields.nodes)
            } else {
                return Ok(());
            };
            if start.elapsed() > COUNT_TIMEOUT {
                return Err(problem);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn srvr(&self, address: &str) -> ProbeResult {
        self.runtime.block_on(query_srvr(&*self.configuration.dial(), address))
    }
}

/// Returns the host at which a member serves clients, with brackets if it is an IPv6 address.
fn client_host(server: &ServerSpec) -> Option<String> {
    let listed = server.client.as_ref().map(|client| &client.host).filter(|host| !host.is_any());
    let host = listed.or(server.addresses.first().map(|address| &address.host))?.to_string();
    Some(if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host })
}
