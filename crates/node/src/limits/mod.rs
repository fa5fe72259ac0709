//! Applies limit rules to clients: decides whether a request may run now, later or not at all.
//!
//! Every rule that selects a client applies to it. If only the most specific rule applied, a client could
//! escape the limit on its address by logging in, since the `digest` scheme accepts any user name.

mod bucket;
mod demand;
mod fair_queue;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::time::Duration;

use zabra_types::{Identity, LimitRule, LimitScope, Now, SessionId};

use crate::watch::ConnId;
use bucket::Bucket;
pub use demand::{Demand, transfer_cost};
pub use fair_queue::FairQueue;

/// A connection with a session, as the rules see it.
#[derive(Clone, Debug)]
pub struct LimitedClient {
    /// The connection.
    pub conn: ConnId,
    /// The connection's session.
    pub session: SessionId,
    /// The client's address.
    pub address: IpAddr,
    /// The connection's identities. They are compared by pointer to detect a login.
    pub identities: Arc<[Identity]>,
    /// The session timeout.
    pub timeout: Duration,
}

/// The decision on a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The request may run.
    Run,
    /// The client is too fast. The request has been charged, and must be presented again after this time.
    Delay(Duration),
    /// The request has been presented again too early, and must still wait for this time.
    StillDelayed(Duration),
    /// The client would exceed a count, so the request fails with `QuotaExceeded`.
    Refuse,
}

/// The number of watches and ephemeral znodes that a session may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionCaps {
    /// The number of watched paths.
    pub watches: Option<u32>,
    /// The number of ephemeral znodes.
    pub ephemerals: Option<u32>,
}

/// A rule and its effect so far.
#[derive(Debug)]
pub struct ActiveRule {
    /// The rule's name.
    pub name: String,
    /// The rule.
    pub rule: LimitRule,
    /// The number of requests that the rule has delayed.
    pub delayed: u64,
    accounts: BTreeMap<Holder, Account>,
}

impl ActiveRule {
    /// Returns the number of connections that the rule selects and serves.
    pub fn connections(&self) -> u64 {
        self.accounts.values().map(|account| u64::from(account.connections)).sum()
    }
}

/// The clients that share an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    All,
    Address(IpAddr),
    Session(SessionId),
}

#[derive(Debug, Default)]
struct Account {
    bucket: Bucket,
    connections: u32,
}

#[derive(Debug)]
struct Binding {
    client: LimitedClient,
    /// The index of each rule that selects the client, and the client's account there.
    accounts: Vec<(usize, Holder)>,
    /// Whether the connection is counted in its accounts. If not, one of them had no place for it.
    is_served: bool,
    /// The time at which the delayed request may run.
    ready_at: Option<Now>,
}

/// The limit rules of one server and the accounts of its clients.
#[derive(Debug, Default)]
pub struct Limiter {
    rules: Vec<ActiveRule>,
    bindings: BTreeMap<ConnId, Binding>,
}

impl Limiter {
    /// Returns the rules.
    pub fn rules(&self) -> &[ActiveRule] {
        &self.rules
    }

    /// Replaces the rules. An unchanged rule keeps its buckets. Those of the `open` connections that were
    /// served still are, even if there are more than a new rule allows.
    pub fn replace(&mut self, rules: Vec<(String, LimitRule)>, open: Vec<LimitedClient>) {
        let (mut old, bindings) = (core::mem::take(&mut self.rules), core::mem::take(&mut self.bindings));
        for (name, rule) in rules {
            let kept = old.iter().position(|old| old.name == name && old.rule == rule);
            let mut active = match kept {
                Some(at) => old.swap_remove(at),
                None => ActiveRule { name, rule, delayed: 0, accounts: BTreeMap::new() },
            };
            active.accounts.values_mut().for_each(|account| account.connections = 0);
            self.rules.push(active);
        }
        if self.rules.is_empty() {
            return;
        }
        for client in open {
            let before = bindings.get(&client.conn);
            let mut binding = self.binding_of(client);
            binding.ready_at = before.and_then(|before| before.ready_at);
            if before.is_none_or(|before| before.is_served) {
                serve(&mut self.rules, &mut binding);
            }
            self.bindings.insert(binding.client.conn, binding);
        }
    }

    fn binding_of(&self, client: LimitedClient) -> Binding {
        // The super user is exempt, so that no rule can lock the operator out.
        let is_exempt = client.identities.iter().any(Identity::is_super);
        let accounts = self.rules.iter().enumerate().filter_map(|(at, ActiveRule { rule, .. })| {
            let holder = match rule.per {
                LimitScope::Rule => Holder::All,
                LimitScope::Address => Holder::Address(client.address.to_canonical()),
                LimitScope::Session => Holder::Session(client.session),
            };
            (!is_exempt && rule.selects(client.session, client.address, &client.identities))
                .then_some((at, holder))
        });
        Binding { accounts: accounts.collect(), client, is_served: false, ready_at: None }
    }

    /// Registers a connection, or updates it after a login. Returns the caps of its session, or `None` if no
    /// rule selects it.
    pub fn bind(&mut self, client: LimitedClient) -> Option<SessionCaps> {
        let conn = client.conn;
        let known = self.bindings.get(&conn);
        if !known.is_some_and(|known| Arc::ptr_eq(&known.client.identities, &client.identities)) {
            // A login needs a place only in the accounts that it adds.
            let held = known.filter(|known| known.is_served).map(|known| known.accounts.clone());
            self.remove(conn);
            let mut binding = self.binding_of(client);
            if has_place(&self.rules, &binding, &held.unwrap_or_default()) {
                serve(&mut self.rules, &mut binding);
            }
            self.bindings.insert(conn, binding);
        }
        let accounts = &self.bindings.get(&conn)?.accounts;
        let rules = || accounts.iter().map(|&(at, _)| &self.rules[at].rule);
        (!accounts.is_empty()).then(|| SessionCaps {
            watches: rules().filter_map(|rule| rule.watches).min(),
            ephemerals: rules().filter_map(|rule| rule.ephemerals).min(),
        })
    }

    /// Forgets a closed connection. Its accounts keep their debts, so reconnecting gains nothing.
    pub fn remove(&mut self, conn: ConnId) {
        let Some(binding) = self.bindings.remove(&conn).filter(|binding| binding.is_served) else { return };
        for (at, holder) in binding.accounts {
            if let Some(account) = self.rules[at].accounts.get_mut(&holder) {
                account.connections -= 1;
            }
        }
    }

    /// Frees the accounts that have neither connections nor debts.
    pub fn sweep(&mut self, now: Now) {
        for active in &mut self.rules {
            active.accounts.retain(|_, account| account.connections > 0 || !account.bucket.is_full(now));
        }
    }

    /// Decides on a connection's next request.
    pub fn admit(&mut self, conn: ConnId, demand: &Demand<'_>, now: Now) -> Verdict {
        let Some(binding) = self.bindings.get_mut(&conn) else { return Verdict::Run };
        match binding.ready_at {
            Some(ready_at) if now < ready_at => return Verdict::StillDelayed(ready_at.since(now)),
            Some(_) => binding.ready_at = None,
            None => {
                let wait = charge(&mut self.rules, binding, demand, demand.cost, now, true);
                if !wait.is_zero() {
                    // Clients give up on a server that is silent for two thirds of the timeout.
                    let wait = wait.min(binding.client.timeout / 4);
                    binding.ready_at = Some(now + wait);
                    return Verdict::Delay(wait);
                }
            }
        }
        if !binding.is_served && has_place(&self.rules, binding, &[]) {
            serve(&mut self.rules, binding);
        }
        if binding.is_served { Verdict::Run } else { Verdict::Refuse }
    }

    /// Returns the names of the rules that select a connection.
    pub fn rule_names(&self, conn: ConnId) -> Vec<&str> {
        let accounts = self.bindings.get(&conn).into_iter().flat_map(|binding| &binding.accounts);
        accounts.map(|&(at, _)| self.rules[at].name.as_str()).collect()
    }

    /// Charges the cost of the reply to a request that has run. The cost delays later requests.
    pub fn charge_reply(&mut self, conn: ConnId, demand: &Demand<'_>, cost: u32, now: Now) {
        if let Some(binding) = self.bindings.get(&conn) {
            charge(&mut self.rules, binding, demand, cost, now, false);
        }
    }
}

/// Charges `cost` to each of the client's accounts that the request falls under, and returns the longest wait.
fn charge(
    rules: &mut [ActiveRule],
    binding: &Binding,
    demand: &Demand<'_>,
    cost: u32,
    now: Now,
    is_request: bool,
) -> Duration {
    let mut longest = Duration::ZERO;
    for &(at, holder) in &binding.accounts {
        let ActiveRule { rule, accounts, delayed, .. } = &mut rules[at];
        if let Some(rate) = rule.rate
            && demand.falls_under(rule)
        {
            let wait = accounts.entry(holder).or_default().bucket.take(rate, cost, now);
            *delayed += u64::from(is_request && !wait.is_zero());
            longest = longest.max(wait);
        }
    }
    longest
}

/// Returns whether the connection fits into all of its accounts, apart from those in `held`.
fn has_place(rules: &[ActiveRule], binding: &Binding, held: &[(usize, Holder)]) -> bool {
    binding.accounts.iter().filter(|account| !held.contains(account)).all(|(at, holder)| {
        let taken = rules[*at].accounts.get(holder).map_or(0, |account| account.connections);
        rules[*at].rule.connections.is_none_or(|places| taken < places)
    })
}

fn serve(rules: &mut [ActiveRule], binding: &mut Binding) {
    binding.is_served = true;
    for &(at, holder) in &binding.accounts {
        rules[at].accounts.entry(holder).or_default().connections += 1;
    }
}
