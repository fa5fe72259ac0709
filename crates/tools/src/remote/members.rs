//! Checks the members of an ensemble before and after a restore.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use zabra_probe::{ProbeResult, query_srvr};
use zabra_types::{ServerId, ServerSpec, Zxid};

use super::http::Endpoint;
use super::transfer::Restored;
use super::{Remote, SURVEY_TIMEOUT, Server};
use crate::when;

/// How long a member's number of znodes may differ from the leader's, because clients are writing.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The result of confirming that a member has the restored data.
pub(crate) struct MemberCheck {
    pub(crate) id: ServerId,
    /// What was compared, or the reason why the member's data is not confirmed.
    pub(crate) result: Result<&'static str, String>,
}

impl Remote {
    /// Returns the addresses of the members that run a release of Zabra that drops restored znodes whose zxids
    /// are higher than the ensemble's. Members that cannot be reached are left out.
    pub(crate) fn outdated_members(&self, leader: &Server) -> Vec<String> {
        if !leader.survey.restores_any_zxid {
            return vec![leader.name.clone()];
        }
        let leader_port = leader.name.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        let usual_port = leader_port.filter(|_| !self.is_admin);
        let mut addresses: BTreeSet<_> = self.addresses.iter().filter(|_| !self.is_admin).cloned().collect();
        for server in leader.survey.members().iter().flat_map(|members| members.servers.values()) {
            // The client port in the member list is a plaintext port.
            let listed = listed_port(server).filter(|_| self.configuration.tls_options().is_none());
            addresses.extend(listed.or(usual_port).and_then(|port| client_address(server, port)));
        }
        addresses.into_iter().filter(|address| self.is_outdated(address)).collect()
    }

    fn is_outdated(&self, address: &str) -> bool {
        // The refusal of a request without credentials has the needed fields too.
        let endpoint =
            Endpoint { address: address.to_owned(), dial: self.configuration.dial(), authorization: None };
        match endpoint.send(&self.runtime, "survey", None, SURVEY_TIMEOUT) {
            Ok(response) => {
                let answer = response.json();
                answer["instance"].is_string() && answer["restores_any_zxid"] != true
            }
            // ZooKeeper and the first releases of Zabra do not speak HTTP on the client port.
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => {
                self.srvr(address).srvr_fields().is_some_and(|fields| fields.version.contains("-zabra-"))
            }
            Err(_) => false,
        }
    }

    /// Confirms for each member that it has the restored data. The leader has compared checksums where it could,
    /// and the remaining members are asked directly.
    pub(crate) fn check_members(&self, leader: &Server, restored: &Restored) -> Vec<MemberCheck> {
        let servers = leader.survey.members().map(|members| members.servers).unwrap_or_default();
        let check = |server: ServerSpec| {
            let reported = restored.members.iter().find(|member| member.id == server.id.get());
            let finding = match reported.map(|member| member.data.as_str()) {
                Some("same") => return MemberCheck { id: server.id, result: Ok("checksums") },
                Some("absent") => "it is not connected to the leader",
                Some("pending") => "it has not finished synchronizing with the leader",
                _ => "the leader has no checksums from it",
            };
            let asked = self.compare_count(leader, &server, Zxid::from_raw(restored.last_zxid));
            let result =
                asked.map(|()| "zxid and znode count").map_err(|why| format!("{finding}, and {why}"));
            MemberCheck { id: server.id, result }
        };
        servers.into_values().map(check).collect()
    }

    /// Checks that `server` has reached the zxid `restored`, and has as many znodes as the leader.
    fn compare_count(&self, leader: &Server, server: &ServerSpec, restored: Zxid) -> Result<(), String> {
        let address = listed_port(server).and_then(|port| client_address(server, port));
        let address = address.ok_or("the member list has no client address for it")?;
        let start = Instant::now();
        loop {
            let answer = self.srvr(&address);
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

fn listed_port(server: &ServerSpec) -> Option<u16> {
    server.client.as_ref().map(|client| client.port)
}

/// Returns `port` on the host at which a member serves clients.
fn client_address(server: &ServerSpec, port: u16) -> Option<String> {
    let listed = server.client.as_ref().map(|client| &client.host).filter(|host| !host.is_any());
    let host = listed.or(server.addresses.first().map(|address| &address.host))?.to_string();
    let needs_brackets = host.contains(':') && !host.starts_with('[');
    Some(if needs_brackets { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}
