//! Decides who may open a VM's console, and for how long.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corral_model::{ConsoleKind, ConsoleTicket, TargetState, VmState, World, is_misdated};
use corral_store::Sealer;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::auth::caller::Caller;
use crate::auth::grant::Grant;
use crate::context::api::Api;
use crate::time::now_ms;

/// The path of the WebSocket through which a ticket is used. CloudStack's console proxy has the same one.
pub const CONSOLE_PATH: &str = "/websockify";

/// How long after its expiry a ticket still reaches the VM's host, whose clock decides and whose refusal says why.
/// Without a limit, an old URL from a proxy's log could keep the account's console slots occupied.
const EXPIRY_GRACE_MS: i64 = 60_000;

/// A ticket with a valid signature, whose user may still open the console.
#[derive(Clone, Copy, Debug)]
pub struct ConsoleGrant {
    /// The ticket.
    pub ticket: ConsoleTicket,
    /// The account of the ticket's user.
    pub account: corral_model::AccountId,
    /// The address and base port of the VM's host. `None` in a single-host cloud.
    pub host_address: Option<SocketAddr>,
}

fn mac(sealer: &Sealer, body: &str) -> Hmac<Sha256> {
    let mac = Hmac::<Sha256>::new_from_slice(&sealer.derive_key("console tickets"));
    mac.expect("HMAC should accept a key of any length").chain_update(body)
}

/// Returns a ticket as a token that is safe in a URL.
pub(crate) fn sign(sealer: &Sealer, ticket: &ConsoleTicket) -> String {
    let body = URL_SAFE_NO_PAD.encode(serde_json::to_vec(ticket).expect("a ticket should serialize to JSON"));
    format!("{body}.{}", URL_SAFE_NO_PAD.encode(mac(sealer, &body).finalize().into_bytes()))
}

fn verify(sealer: &Sealer, token: &str, now_ms: i64) -> Option<ConsoleTicket> {
    let (body, signature) = token.split_once('.')?;
    mac(sealer, body).verify_slice(&URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
    let ticket: ConsoleTicket = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(body).ok()?).ok()?;
    // A ticket lasts a minute, which is less than the tolerance for clocks.
    (now_ms <= ticket.expires_ms.saturating_add(EXPIRY_GRACE_MS) && !is_misdated(ticket.expires_ms, now_ms))
        .then_some(ticket)
}

/// The entry point of the fuzz target. Must not panic.
///
/// A fuzzer cannot forge a signature, so the input is tried as a token, and then as the contents of a signed token.
pub fn fuzz_console_ticket(bytes: &[u8]) {
    let sealer = &Sealer::new("key");
    assert_eq!(verify(sealer, &String::from_utf8_lossy(bytes), 0), None, "a forged token was accepted");
    let body = URL_SAFE_NO_PAD.encode(bytes);
    let signature = URL_SAFE_NO_PAD.encode(mac(sealer, &body).finalize().into_bytes());
    if let Some(ticket) = verify(sealer, &format!("{body}.{signature}"), 0) {
        assert_eq!(verify(sealer, &sign(sealer, &ticket), 0), Some(ticket));
    }
}

/// Returns the ticket's user, if that user may use the VM's consoles.
fn holder(world: &World, ticket: &ConsoleTicket) -> Option<Caller> {
    let grant = Grant { user: ticket.user, revoked_ms: ticket.revoked_ms.unwrap_or(i64::MAX) };
    let (caller, vm) = (grant.holder(world)?, world.vms.spec(ticket.vm)?);
    (!caller.is_read_only && caller.may_use(world, vm.account)).then_some(caller)
}

/// Returns the reason why the console of a ticket must close, if there is one.
fn end(world: &World, ticket: &ConsoleTicket) -> Option<&'static str> {
    let Some(allocation) = world.vms.status(ticket.vm) else { return Some("the VM has been deleted") };
    if holder(world, ticket).is_none() {
        return Some("you no longer have access to the VM");
    }
    if ticket.kind == ConsoleKind::Log {
        return None;
    }
    if allocation.epoch != ticket.epoch {
        return Some(match allocation.wanted {
            TargetState::Running if allocation.has_migrated() => {
                "the VM has migrated to another host; connect again"
            }
            TargetState::Running => "the VM has been restarted; connect again",
            _ => "the VM has stopped",
        });
    }
    let state = VmState::of(world, ticket.vm);
    let may_run =
        matches!(state, VmState::Starting | VmState::Running | VmState::Migrating | VmState::Stopping);
    (!may_run).then_some("the VM has stopped")
}

impl Api {
    /// Checks a token of `createConsoleEndpoint`. The VM's host checks that the ticket is unused and has not
    /// expired.
    pub fn console_grant(&self, token: &str) -> Option<ConsoleGrant> {
        let (ticket, world) = (verify(self.store.sealer(), token, now_ms())?, self.cache.world());
        let member = world.members.get(&ticket.host).and_then(|entry| entry.member.as_ref());
        let host_address = member.and_then(|member| member.address);
        Some(ConsoleGrant { ticket, account: holder(&world, &ticket)?.account, host_address })
    }

    /// Waits until the VM has stopped or moved, or the ticket's user has lost access to it. Returns the reason.
    pub async fn console_end(&self, ticket: &ConsoleTicket) -> &'static str {
        let mut reason = None;
        let has_ended = |world: &World| {
            // This server's cache may be behind that of the server that signed the ticket.
            let is_current = world.vms.status(ticket.vm).is_none_or(|known| known.epoch >= ticket.epoch);
            reason = end(world, ticket).filter(|_| is_current);
            reason.is_some()
        };
        let _ = self.cache.until(has_ended).await;
        reason.unwrap_or("the API server is stopping")
    }
}

#[cfg(test)]
mod tests {
    use corral_model::Epoch;
    use proptest::prelude::*;
    use proptest::sample::Index;
    use proptest::test_runner::RngSeed;
    use uuid::Uuid;

    use super::*;

    fn ticket() -> ConsoleTicket {
        let id = Uuid::from_u128(1);
        ConsoleTicket {
            id,
            user: id.into(),
            revoked_ms: Some(0),
            vm: id.into(),
            epoch: Epoch(1),
            host: id.into(),
            session: 1,
            is_simulated: false,
            kind: ConsoleKind::Vnc,
            is_forced: false,
            follows: false,
            expires_ms: 1,
        }
    }

    #[test]
    fn token_from_a_clock_that_was_ahead_is_refused() {
        let sealer = Sealer::new("key");
        let token = sign(&sealer, &ConsoleTicket { expires_ms: 3_600_000, ..ticket() });
        assert_eq!([0, 3_540_000].map(|now_ms| verify(&sealer, &token, now_ms).is_some()), [false, true]);
    }

    #[test]
    fn token_is_refused_a_minute_after_its_expiry() {
        let sealer = Sealer::new("key");
        let token = sign(&sealer, &ticket());
        assert_eq!([60_001, 60_002].map(|now_ms| verify(&sealer, &token, now_ms)), [Some(ticket()), None]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn token_is_valid_only_unchanged_and_in_its_own_cloud(at: Index, text in "[ -~]{0,2}") {
            let sealer = Sealer::new("key");
            let token = sign(&sealer, &ticket());
            prop_assert_eq!(verify(&sealer, &token, 0), Some(ticket()));
            prop_assert_eq!(verify(&Sealer::new("other"), &token, 0), None);
            let (mut changed, at) = (token.clone(), at.index(token.len()));
            changed.replace_range(at..=at, &text);
            prop_assert_eq!(verify(&sealer, &changed, 0).is_some(), changed == token);
            fuzz_console_ticket(&serde_json::to_vec(&ticket()).unwrap());
            fuzz_console_ticket(text.as_bytes());
        }
    }
}
