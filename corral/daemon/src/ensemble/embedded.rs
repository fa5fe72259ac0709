//! Starts and stops this host's server as the voters of the embedded ensemble change.
//!
//! Two rules keep the ensemble safe. A server without data never votes before it has copied the data from a leader, unless
//! all founders agree that the cloud is new. And a host removes its server only on the word of an ensemble with a quorum.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corral_model::{Quorum, Roster};
use corral_planner::quorum::duty;
use corral_store::{Store, VoterDriver as _};
use tokio::sync::watch;
use tokio::time::sleep;

use super::addresses::comma_separated;
use super::peers::{Answer, PATIENT, Peers, QUICK};
use super::rebuild;
use super::records::read_if_present;
use super::recovery::{POLL_INTERVAL, Recovery};
use super::server::{Members, Seat, Server};
use crate::failure::Failure;
use crate::files::write_private;

/// The file in the data directory with the voters that this host saw last.
const KNOWN_FILE: &str = "voters.json";

/// How often a host with a server asks the other servers whether they have gone on without it.
const SUCCESSOR_INTERVAL: Duration = Duration::from_secs(3);

/// How often a host without a server looks for a request of `corral voters recover`, which is meant for voters.
const SPARE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// This host's part in an ensemble whose servers run inside `corral up` processes.
pub(super) struct Embedded {
    pub(super) peers: Peers,
    pub(super) server: Server,
    /// The addresses in `--hosts`.
    pub(super) founders: Vec<SocketAddr>,
    /// The addresses in `--hosts` or `--join`.
    listed: Vec<SocketAddr>,
    pub(super) known: watch::Sender<Roster>,
    /// The servers to which the store's client may connect.
    connectable: RefCell<BTreeSet<SocketAddr>>,
    pub(super) data: PathBuf,
}

/// Returns the voters that the host with the data directory `data` saw last.
pub(super) fn load_known(data: &Path) -> Result<Roster, Failure> {
    // The list is only a cache, so a damaged one is ignored.
    let text = read_if_present(&data.join(KNOWN_FILE))?;
    Ok(text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
}

impl Embedded {
    pub(super) fn new(
        data: &Path,
        peers: Peers,
        server: Server,
        known: Roster,
        lists: [Vec<SocketAddr>; 2],
    ) -> Self {
        let (listed, [founders, _]) = (lists.concat(), lists);
        let (known, connectable) = (watch::Sender::new(known), RefCell::default());
        Self { peers, server, founders, listed, known, connectable, data: data.into() }
    }

    /// Returns the version of the latest configuration that this host has seen.
    pub(super) fn version(&self) -> i64 {
        self.saved_version().max(self.known.borrow().version)
    }

    fn saved_version(&self) -> i64 {
        self.server.records.saved().ok().flatten().map_or(0, |saved| saved.roster.version)
    }

    /// Returns every address at which this host has heard of a server.
    fn candidates(&self) -> BTreeSet<SocketAddr> {
        let saved = self.server.records.saved().ok().flatten().map(|saved| saved.roster).unwrap_or_default();
        let known = self.known.borrow();
        [&saved, &known].into_iter().flat_map(|it| it.servers.values()).chain(&self.listed).copied().collect()
    }

    fn other_candidates(&self) -> BTreeSet<SocketAddr> {
        self.candidates().into_iter().filter(|server| *server != self.server.address).collect()
    }

    /// Returns the connect string for a new session.
    pub(super) async fn connect_string(&self) -> String {
        let (all, voters) = (self.candidates(), self.voters());
        // A former voter in the command line may have been installed again, and have founded another cloud.
        let is_reconfigured = self.known.borrow().is_reconfigured();
        let trusts_voters =
            is_reconfigured && all != voters && self.peers.find_serving(&voters, QUICK).await.is_some();
        self.connectable.replace(if trusts_voters { voters } else { all });
        comma_separated(&*self.connectable.borrow())
    }

    /// Returns the configuration of an ensemble with a quorum, if another server belongs to one.
    pub(super) async fn live_roster(&self) -> Option<Roster> {
        self.peers.roster_at(self.peers.find_serving(&self.other_candidates(), QUICK).await?.1).await
    }

    fn remember(&self, roster: &Roster) -> Result<(), Failure> {
        if *self.known.borrow() != *roster {
            write_private(&self.data.join(KNOWN_FILE), &serde_json::json!(roster).to_string())?;
            self.known.send_replace(roster.clone());
        }
        Ok(())
    }

    /// Runs the server `id` of the ensemble that has `roster`, or no server. The data of any other server is set aside.
    pub(super) async fn adopt(
        &self,
        id: Option<u8>,
        roster: &Roster,
        is_dynamic: bool,
    ) -> Result<(), Failure> {
        // This comes first, so that a former founder never takes itself for the founder of a new cloud.
        self.remember(roster)?;
        let (records, own) = (&self.server.records, self.server.address);
        let prepare = |_| {
            if records.id() != id {
                if records.id().is_some() && records.has_data() {
                    tracing::warn!(
                        "this host no longer votes; moving its copy of the cluster state to records/retired"
                    );
                }
                records.retire()?;
            }
            let Some(id) = id else { return Ok(None) };
            let saved = records.saved()?.filter(|saved| saved.roster.id_of(own) == Some(id));
            let members = if saved.is_some() {
                Members::Saved
            } else if !roster.servers.contains_key(&id) {
                let servers = roster.servers.clone().into_iter().chain([(id, own)]).collect();
                records.save(id, &Roster { version: 0, servers })?;
                Members::Saved
            } else if is_dynamic || roster.version > 0 {
                records.save(id, roster)?;
                Members::Saved
            } else {
                Members::Fixed(roster.clone())
            };
            Ok(Some(Seat { id, members, may_create: false }))
        };
        self.server.change(prepare).await
    }

    /// Points the store's client at the current voters. Returns the ID of the server that this host must run and the
    /// configuration, if the host's server has to change.
    pub(super) async fn follow(
        &self,
        store: &Store,
        record: Option<&Quorum>,
    ) -> Result<Option<(Option<u8>, Roster)>, Failure> {
        let roster = self.peers.roster(store).await?;
        // After a recovery, the client can still reach servers of the old ensemble.
        if roster.servers.is_empty() || roster.version < self.saved_version() {
            return Ok(None);
        }
        self.remember(&roster)?;
        // A client that tries the addresses of lost hosts may not reconnect before its session expires.
        let listed = self.listed.iter().filter(|_| !roster.is_reconfigured());
        let servers: BTreeSet<_> = roster.servers.values().chain(listed).copied().collect();
        if self.connectable.replace(servers.clone()) != servers {
            store.client().update_servers(&comma_separated(&servers)).map_err(Failure::local)?;
        }
        let (id, seat) = (duty(self.server.address, record, &roster), self.server.seat());
        let is_dynamic = roster.version > 0 || record.is_some_and(|record| record.is_dynamic);
        // Without reconfiguration, each server has its own list, and the command line decides.
        let is_current = !is_dynamic
            || seat.as_ref().map(|seat| seat.id) == id
                && seat.map_or_else(
                    || self.server.records.id().is_none(),
                    |seat| seat.members == Members::Saved,
                );
        Ok((!is_current).then_some((id, roster)))
    }

    /// Does the work that needs no quorum: answers `corral voters recover`, and stops a server that others have replaced.
    /// Returns only if the process must restart.
    pub(super) async fn watch(&self) -> Failure {
        let seats = self.server.seats();
        let interval = move || if seats.borrow().is_some() { POLL_INTERVAL } else { SPARE_POLL_INTERVAL };
        let mut requests = Recovery::watch(&self.data, interval);
        let answer_requests = async {
            while requests.recv().await.is_some() {
                if let Some(step) = Recovery::take(&self.data)
                    && let Err(error) = Recovery::answer(&self.data, self.recover(step).await)
                {
                    tracing::warn!(%error, "failed to answer `corral voters recover`");
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            never = answer_requests => never,
            never = self.yield_to_successor() => match never {},
            real = self.server.until_superseded() => self.abandon_new_cloud(&real).await,
        }
    }

    /// Gives up a cloud that this host has founded alone, after it lost the data with which it voted in the cloud `real`.
    async fn abandon_new_cloud(&self, real: &Roster) -> Failure {
        if let Err(failure) = self.adopt(None, real, true).await {
            return failure;
        }
        Failure::Local(format!(
            "this host has founded a new cloud, but it is a voter of the existing cloud at {}. The new cloud's data was moved \
             to records/retired. Start Corral again to rejoin the existing cloud",
            comma_separated(&self.voters())
        ))
    }

    /// Stops this host's server when another ensemble of this cloud has a later configuration without it. Old voters
    /// that return after a recovery would otherwise form a second quorum.
    async fn yield_to_successor(&self) -> Infallible {
        let (mut seats, mut examined_epoch) = (self.server.seats(), None);
        loop {
            // The sender is part of `self`, so the channel stays open.
            let _ = seats.wait_for(Option::is_some).await;
            sleep(SUCCESSOR_INTERVAL).await;
            let Some(seat) = self.server.seat().filter(|seat| !matches!(seat.members, Members::Unproven(_)))
            else {
                continue;
            };
            let found = self.peers.find_serving(&self.other_candidates(), PATIENT).await;
            let Some((epoch, server)) = found.filter(|(epoch, _)| examined_epoch != Some(*epoch)) else {
                continue;
            };
            let Some(live) = self.peers.roster_at(server).await else { continue };
            let id = live.id_of(self.server.address);
            let is_replaced = live.is_reconfigured() && live.version > self.version() && id != Some(seat.id);
            if is_replaced && let Err(error) = self.adopt(id, &live, true).await {
                tracing::error!(%error, "failed to stop this host's outdated ensemble server; retrying");
                continue;
            }
            examined_epoch = Some(epoch);
        }
    }

    async fn recover(&self, step: Recovery) -> Result<String, Failure> {
        let (records, own) = (&self.server.records, self.server.address);
        let answers = self.peers.probe(&self.candidates(), PATIENT).await;
        if let Some((server, _)) = answers.iter().find(|(_, answer)| matches!(answer, Answer::Serving(_))) {
            return Err(Failure::Refused(format!(
                "the cloud has a quorum, because the voter at {server} serves clients. Nothing was changed"
            )));
        }
        let voters = self.voters();
        let Some(id) = records.id().filter(|_| records.has_data()) else {
            return Err(Failure::Refused(format!(
                "this host has no copy of the cluster state. Run this command on one of the voters: {}",
                comma_separated(&voters).replace(',', ", ")
            )));
        };
        if step == Recovery::Rebuild {
            let rebuilt = |_| {
                rebuild::rebuild(records, id, own, self.version())?;
                Ok(Some(Seat { id, members: Members::Saved, may_create: false }))
            };
            self.server.change(rebuilt).await?;
            records.saved()?.map_or(Ok(()), |saved| self.remember(&saved.roster))?;
            tracing::warn!("this host is now the only voter, as an operator requested");
            return Ok(format!(
                "This host is now the only voter. Other hosts can join it with `--join {own}`."
            ));
        }
        let mut report = String::from("The cloud has no quorum. Its voters were:\n");
        let last = rebuild::last_zxid(records)?;
        for (server, answer) in answers.iter().filter(|(server, _)| voters.contains(server) || *server == own)
        {
            let state = match answer {
                _ if *server == own => format!("this host; its last transaction is {:#018x}", last.raw()),
                Answer::Silent => "does not answer".into(),
                _ => "answers; run this command there too, and recover the voter with the higher last transaction".into(),
            };
            writeln!(report, "  {server}  {state}").expect("writing to a String should not fail");
        }
        Ok(report)
    }

    /// Returns the addresses of the voters, as far as this host knows them.
    pub(super) fn voters(&self) -> BTreeSet<SocketAddr> {
        let saved = self.server.records.saved().ok().flatten().map(|saved| saved.roster);
        let fixed = self.server.seat().and_then(|seat| seat.members.fixed().cloned());
        let known = Some(self.known.borrow().clone()).filter(|known| !known.servers.is_empty());
        let latest = [saved, known, fixed].into_iter().flatten().max_by_key(|roster| roster.version);
        latest.map_or_else(|| self.listed.iter().copied().collect(), |it| it.servers.into_values().collect())
    }
}
