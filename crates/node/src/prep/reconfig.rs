//! Prepares reconfig requests, which change the ensemble's membership.

use super::{Draft, PrepareContext, Preparer, Submitter};
use alloc::string::ToString;
use alloc::vec::Vec;
use core::fmt;
use zabra_proto::{Reconfig, Txn, TxnType};
use zabra_types::{Endpoint, Host, KeeperError, MemberError, Members, PeerRole, Perms, ServerId, ServerSpec};
use zabra_zab::{Membership, Peer};

/// The path of the znode that stores the ensemble's current membership.
const CONFIG_PATH: &str = "/zookeeper/config";

/// The leader's view of the ensemble, as needed to check a reconfiguration.
pub trait Quorum: fmt::Debug {
    /// Returns the committed and proposed membership.
    fn membership(&self) -> &Membership;

    /// Returns whether the servers that are connected to this leader and in sync with it form a quorum in the
    /// configuration `members`.
    fn is_synced(&self, members: &Members) -> bool;

    /// Returns whether the servers of `members` are known to parse `server.N` lines with a secure client port.
    fn all_read_secure_ports(&self, members: &Members) -> bool;
}

impl Quorum for Peer {
    fn membership(&self) -> &Membership {
        self.membership()
    }

    fn is_synced(&self, members: &Members) -> bool {
        self.is_quorum_synced(members)
    }

    fn all_read_secure_ports(&self, members: &Members) -> bool {
        self.all_read_secure_ports(members)
    }
}

impl Preparer {
    /// Prepares a reconfiguration, with the checks in the same order as in ZooKeeper. A standalone server
    /// rejects the request before examining its arguments.
    pub(super) fn reconfig(
        &mut self,
        at: &PrepareContext<'_>,
        from: &Submitter<'_>,
        draft: &mut Draft,
        request: &Reconfig<'_>,
    ) -> Result<(), KeeperError> {
        if !self.options.reconfig_enabled {
            return Err(KeeperError::ReconfigDisabled);
        }
        at.sessions.check(from.session, from.owner)?;
        let quorum = at.quorum.ok_or(KeeperError::Unimplemented)?;
        // Also check `last_reconfig`, because the Zab state machine may not have seen the previous
        // reconfiguration yet.
        if quorum.membership().proposed().is_some() || self.last_reconfig > self.applied {
            return Err(KeeperError::ReconfigInProgress);
        }
        let current = quorum.membership().committed();
        // The current membership can have a version above the new zxid, for example if the data was deleted
        // but the dynamic configuration file was not. It would then take precedence over the new membership,
        // so reject the request.
        let is_foreign = draft.zxid().raw() <= current.version;
        if is_foreign || ![-1, current.version].contains(&request.config_version) {
            return Err(KeeperError::BadVersion);
        }
        let mut members = match &request.new_members {
            Some(text) => parse_new_members(text, self.options.standalone_enabled)?,
            None => apply_incremental(current, request)?,
        };
        members.version = draft.zxid().raw();
        if self.options.oracle {
            members.groups.clear();
            members.weights.clear();
        }
        let voters_min = if self.options.standalone_enabled { 2 } else { 1 };
        let has_many = members.servers.values().any(|server| server.addresses.len() > 1);
        if members.voters().count() < voters_min || (has_many && !self.options.multi_address) {
            return Err(KeeperError::BadArguments);
        }
        // ZooKeeper does not validate the membership this strictly. Report a failure only after the ACL
        // check, so that a client without permission still gets `NoAuth`.
        let is_usable = !is_unusable(&members) && round_trips(&members);
        if is_usable && !quorum.is_synced(&members) {
            return Err(KeeperError::NewConfigNoQuorum);
        }
        let node = self.get_node(at, CONFIG_PATH)?;
        self.check_acl(at, from, &mut draft.acl_cache, &node, Perms::WRITE)?;
        // An older ZooKeeper would lose its client ports.
        let adds_secure_ports = members.has_secure_ports() && !current.has_secure_ports();
        if !is_usable || adds_secure_ports && !quorum.all_read_secure_ports(&members) {
            return Err(KeeperError::BadArguments);
        }
        let text = members.to_string();
        let txn = Txn::SetData { path: CONFIG_PATH.into(), data: Some(text.as_bytes()), version: -1 };
        draft.append_record(TxnType::Reconfig, &txn)?;
        self.last_reconfig = draft.zxid();
        Ok(())
    }
}

/// Returns whether a membership would prevent servers from starting or make a voter unreachable. ZooKeeper
/// accepts such memberships and fails later.
fn is_unusable(members: &Members) -> bool {
    // An observer connects to the others, so it needs no address at which they can reach it.
    let voters = members.servers.values().filter(|server| server.role != PeerRole::Observer);
    voters.flat_map(|server| &server.addresses).any(|address| address.host.is_any())
        || members.servers.values().any(reuses_secure_port)
        || members.weights.values().any(|weight| *weight < 0)
        || members.groups.values().flatten().any(|id| !members.contains(*id))
}

/// Returns whether a server's secure client port collides with another port in its own line.
fn reuses_secure_port(server: &ServerSpec) -> bool {
    server.secure_client.as_ref().is_some_and(|secure| {
        let overlaps = |other: &Endpoint| {
            other.port == secure.port
                && (other.host == secure.host || other.host.is_any() || secure.host.is_any())
        };
        endpoints(server).filter(overlaps).count() > 1
    })
}

/// Returns whether the membership survives a round trip through the transaction and the dynamic configuration
/// file.
fn round_trips(members: &Members) -> bool {
    // The file is a properties file in ISO-8859-1, and hosts are written to it without escapes.
    let is_plain =
        |host: &Host| host.to_string().bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    let text = members.to_string();
    members.servers.values().flat_map(endpoints).all(|endpoint| is_plain(&endpoint.host))
        && Members::parse(&text).is_ok_and(|read| read.to_string() == text)
}

/// Parses the full list of ensemble members in a non-incremental reconfig request. Entries are separated by
/// commas or newlines.
fn parse_new_members(text: &str, standalone_enabled: bool) -> Result<Members, KeeperError> {
    let members = Members::parse(&text.replace(',', "\n")).map_err(|error| code_of(&error))?;
    let observes = members.with_role(PeerRole::Observer).next().is_some();
    match members.voters().count() {
        // ZooKeeper does not expect these cases and reports them as a marshalling error.
        0 if observes || !standalone_enabled => Err(KeeperError::MarshallingError),
        1 if observes && standalone_enabled => Err(KeeperError::MarshallingError),
        _ => Ok(members),
    }
}

/// Applies an incremental reconfiguration to the current membership: removes leaving servers, then adds or
/// replaces joining ones.
fn apply_incremental(current: &Members, request: &Reconfig<'_>) -> Result<Members, KeeperError> {
    if !current.groups.is_empty() {
        // An incremental request cannot specify which group a server joins.
        return Err(KeeperError::BadArguments);
    }
    let mut members = current.clone();
    for leaving in items(request.leaving_servers.as_deref()) {
        members.servers.remove(&parse_id(leaving)?);
    }
    for joining in items(request.joining_servers.as_deref()) {
        let (key, value) = joining.split_once('=').ok_or(KeeperError::BadArguments)?;
        let id = parse_id(key.trim().rsplit('.').next().unwrap_or(key))?;
        let server = ServerSpec::parse(id, value.trim()).map_err(|error| code_of(&error))?;
        let others = members.servers.values().filter(|other| other.id != id);
        if server.clients().next().is_none() || others.into_iter().any(|other| shares_port(&server, other)) {
            return Err(KeeperError::BadArguments);
        }
        members.servers.insert(id, server);
    }
    Ok(members)
}

fn items(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn parse_id(text: &str) -> Result<ServerId, KeeperError> {
    text.parse().map(ServerId::new).map_err(|_| KeeperError::MarshallingError)
}

fn code_of(error: &MemberError) -> KeeperError {
    match error {
        MemberError::Number(_) => KeeperError::MarshallingError,
        MemberError::Role(_) | MemberError::Malformed(_) => KeeperError::BadArguments,
    }
}

/// Returns whether two servers are configured with the same host and port for any of their endpoints.
/// Loopback and wildcard addresses are ignored, because they can refer to different machines.
fn shares_port(one: &ServerSpec, other: &ServerSpec) -> bool {
    let taken = host_specific_endpoints(other);
    host_specific_endpoints(one).iter().any(|place| taken.contains(place))
}

/// Iterates over the quorum, election and client endpoints of a server.
fn endpoints(server: &ServerSpec) -> impl Iterator<Item = Endpoint> {
    let peers = server.addresses.iter().flat_map(|address| {
        [address.quorum_port, address.election_port].map(|port| Endpoint::new(address.host.clone(), port))
    });
    peers.chain(server.clients().cloned())
}

fn host_specific_endpoints(server: &ServerSpec) -> Vec<Endpoint> {
    let is_shared = |host: &Host| match host {
        Host::Any => true,
        Host::Ip(ip) => ip.is_loopback() || ip.is_unspecified(),
        Host::Name(name) => name.eq_ignore_ascii_case("localhost"),
    };
    endpoints(server).filter(|endpoint| !is_shared(&endpoint.host)).collect()
}
