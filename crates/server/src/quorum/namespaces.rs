//! Namespaces in an ensemble: which members enforce them, and the checksum by which members compare the definitions.

use std::collections::BTreeSet;

use tracing::error;
use zabra_admin_api::Enforcement;
use zabra_admin_api::problems::server_list;
use zabra_proto::ComparedState;
use zabra_tree::{Namespaces, Tree};
use zabra_types::ServerId;
use zabra_zab::Peer;

use crate::state::Core;
use crate::state::serving::ServingState;

/// Checks that every listed member is up and enforces namespaces. A standalone server always passes.
///
/// # Errors
/// Names the other members and the remedy. Only the leader knows the members, so the check fails on a learner.
pub(crate) fn check_members(core: &Core, serving_state: &ServingState) -> Result<(), String> {
    let Some((ensemble, member)) = core.ensemble.as_ref().zip(serving_state.member.as_ref()) else {
        return Ok(());
    };
    let (peer, membership) = (&member.peer, member.peer.membership());
    if !peer.enforces_namespaces(ensemble.id()) {
        return Err(
            "this server is not the leader; check that the ensemble has one, and try again".to_owned()
        );
    }
    let lists = [membership.committed()].into_iter().chain(membership.proposed());
    let listed: BTreeSet<_> = lists.flat_map(|members| members.servers.keys().copied()).collect();
    let is_unable = |id: &i64| unable_learners(peer).any(|(unable, _)| unable == *id);
    let others = listed.into_iter().filter(|server| !peer.enforces_namespaces(*server));
    let (unable, unknown): (Vec<_>, Vec<_>) = others.map(ServerId::get).partition(is_unable);
    let mut reasons = Vec::new();
    if !unable.is_empty() {
        reasons.push(format!(
            "{} cannot enforce namespaces; ZooKeeper and Zabra 0.1.5 would serve their znodes to any client, so upgrade \
             all members first",
            server_list(&unable)
        ));
    }
    if !unknown.is_empty() {
        reasons.push(format!(
            "the leader cannot confirm that {} can enforce namespaces; each listed member must run this release and be \
             synchronized, so start, upgrade or remove it",
            server_list(&unknown)
        ));
    }
    if reasons.is_empty() { Ok(()) } else { Err(reasons.join(". Also, ")) }
}

/// Returns the id of each learner that cannot enforce namespaces, and whether it is refused.
fn unable_learners(peer: &Peer) -> impl Iterator<Item = (i64, bool)> {
    let unable = peer.learners().filter(|learner| learner.enforces_namespaces == Some(false));
    unable.filter_map(|learner| Some((learner.server?.get(), learner.is_refused)))
}

/// Describes what keeps the namespaces from being enforced. The caller must hold no lock.
pub(crate) fn enforcement(core: &Core) -> Enforcement {
    if core.db.tree.read().namespaces().is_empty() {
        return Enforcement::default();
    }
    let mut state = Enforcement { suspended: core.rules.options.skip_acl, ..Enforcement::default() };
    if let Some(member) = &core.serving_state.lock().member {
        state.unable_leader = member.peer.unable_leader().map(ServerId::get);
        for (id, is_refused) in unable_learners(&member.peer).collect::<BTreeSet<_>>() {
            if is_refused { &mut state.unable_refused } else { &mut state.unable_admitted }.push(id);
        }
    }
    state
}

/// Tells the peer whether namespaces exist after a change of role, which follows each replacement of the tree.
pub(super) fn note_role(tree: &Tree, peer: &mut Peer) {
    peer.set_has_namespaces(!tree.namespaces().is_empty());
    if let Some(leader) = peer.unable_leader() {
        error!(
            %leader,
            "the leader runs ZooKeeper or Zabra 0.1.5, so any client can write in the namespaces; stop or upgrade it"
        );
    }
}

/// Returns the checksums that members compare. `known` keeps that of the definitions from one call to the next.
pub(crate) fn compared_state(tree: &Tree, known: &mut Option<(Namespaces, u64)>) -> Option<ComparedState> {
    let namespaces = tree.namespaces();
    known.take_if(|(before, _)| !before.is_same(namespaces));
    let (_, sum) = known.get_or_insert_with(|| (namespaces.clone(), checksum(namespaces)));
    Some(ComparedState { tree: tree.state_digest()?, namespaces: Some(*sum) })
}

/// Returns the 64-bit FNV-1a hash of each name, a newline and the stored definition. Members of different releases
/// compare it, so it must not change.
fn checksum(namespaces: &Namespaces) -> u64 {
    let texts = namespaces.iter().map(|it| format!("{}\n{}", it.definition.name, it.definition));
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    texts.flat_map(String::into_bytes).fold(0xcbf2_9ce4_8422_2325, step)
}

#[cfg(test)]
mod tests {
    use zabra_tree::NamespaceDefinition;

    use super::*;

    #[test]
    fn checksum_is_fixed_and_covers_the_members() {
        let sum = |text: &str| {
            let mut namespaces = Namespaces::NONE;
            assert!(
                namespaces.set(NamespaceDefinition::parse("pay", text.as_bytes()).unwrap(), &[1, 2].into())
            );
            checksum(&namespaces)
        };
        assert_eq!(sum("path=/pay\nmember=sasl:pay\n"), 0x0f12_3593_0913_6b8e);
        assert_ne!(sum("path=/pay\nmember=sasl:pay\n"), sum("path=/pay\nreader=sasl:pay\n"));
    }
}
