//! Reports how a migration between ZooKeeper and Zabra affected clients, and checks that they lost no writes
//! or sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::Failure;
use crate::client::{Client, expect};
use crate::load::{ClientSummary, Library, Load, Report};

const SESSION_TIMEOUT_MS: i32 = 10_000;

/// One step of a migration.
#[derive(Clone, Debug)]
pub(crate) struct MigrationStep {
    pub(crate) name: String,
    /// Start of the step, in milliseconds since the Unix epoch.
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// Time taken to replace a server or change the membership, excluding the pause before the next step.
    pub(crate) took: Duration,
}

/// The client library of one load generator, and all reports from that generator.
type Outcome = (Library, Vec<Report>);

/// Prints, for each step, how long clients stalled and how many of their writes failed.
pub(crate) fn print_client_impact(
    steps: &[MigrationStep],
    outcomes: &[Outcome],
    out: &mut impl Write,
) -> Result<(), Failure> {
    writeln!(out, "{:32} {:>9} {:>13} {:>8} {:>7}", "step", "took", "longest wait", "waiting", "errors")?;
    let mut longest_of_all = 0;
    for step in steps {
        let (mut waiting, mut longest, mut errors) = (BTreeSet::new(), 0, 0);
        for (library, reports) in outcomes {
            for report in reports {
                match report {
                    Report::Gap { client, from, to } if (step.from..step.to).contains(to) => {
                        waiting.insert((*library as u8, *client));
                        longest = longest.max(to - from);
                    }
                    Report::Error { at, .. } if (step.from..step.to).contains(at) => errors += 1,
                    _ => {}
                }
            }
        }
        longest_of_all = longest_of_all.max(longest);
        let (took, waiting) = (format!("{:.1?}", step.took), waiting.len());
        writeln!(out, "{:32} {took:>9} {longest:>10} ms {waiting:>8} {errors:>7}", step.name)?;
    }
    writeln!(out, "the longest wait of all: {longest_of_all} ms")?;
    let mut kinds = BTreeMap::new();
    for (library, reports) in outcomes {
        for report in reports {
            if let Report::Error { what, .. } = report {
                *kinds.entry(format!("{library:?} {what}")).or_insert(0) += 1;
            }
        }
    }
    for (kind, count) in kinds {
        writeln!(out, "{count} times {kind}")?;
    }
    Ok(())
}

/// Returns, for each load generator client, the id of the session that owns its `alive-N` ephemeral znode.
pub(crate) fn owners(load: &Load, server: SocketAddr, clients: usize) -> Result<Vec<String>, Failure> {
    let mut client = Client::connect(server, "the server used for the final check", SESSION_TIMEOUT_MS)?;
    client.sync()?;
    let mut owners = Vec::new();
    for number in 0..clients {
        let (_, stat) = client.get(&format!("{}/alive-{number}", load.library().root()))?;
        owners.push(format!("{:x}", stat.ephemeral_owner));
    }
    client.close()?;
    Ok(owners)
}

/// Returns the time in milliseconds since the Unix epoch, the unit that the clients report in.
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(u64::MAX)
}

/// Checks that every acknowledged write exists, that every znode found was written by a client, and that
/// every session and its ephemeral znode survived to the end. `alive` gives the owners of those ephemeral
/// znodes.
pub(crate) fn verify(
    outcomes: &[Outcome],
    alive: &[Vec<String>],
    server: SocketAddr,
    out: &mut impl Write,
) -> Result<(), Failure> {
    let mut client = Client::connect(server, "the server used for the final check", SESSION_TIMEOUT_MS)?;
    client.sync()?;
    let (mut acknowledged, mut sessions) = (0, 0);
    for ((library, reports), owners) in outcomes.iter().zip(alive) {
        let mut done = 0;
        for report in reports {
            match report {
                Report::Violation(what) => return Err(format!("{library:?}: {what}").into()),
                Report::Done(client_done) => {
                    let names = client.children(&format!("{}/{}", library.root(), client_done.client))?;
                    acknowledged += verify_client(client_done, &names, owners.get(client_done.client))
                        .map_err(|error| format!("{library:?}, client {}: {error}", client_done.client))?;
                    done += 1;
                }
                Report::Ready | Report::Gap { .. } | Report::Error { .. } => {}
            }
        }
        expect(done == owners.len(), || format!("{library:?}: {done} of {} clients finished", owners.len()))?;
        sessions += done;
    }
    client.close()?;
    writeln!(out, "{acknowledged} acknowledged writes are present; {sessions} sessions survived")?;
    Ok(())
}

/// Verifies one client's writes and session. Returns its number of acknowledged writes.
fn verify_client(done: &ClientSummary, names: &[String], owner: Option<&String>) -> Result<usize, Failure> {
    let [first, last] = &done.sessions;
    expect(first == last, || format!("session {first} became {last}"))?;
    expect(owner == Some(first), || format!("its ephemeral node belongs to {owner:?}, not to {first}"))?;
    let there = names.iter().map(|name| name.parse()).collect::<Result<BTreeSet<u32>, _>>()?;
    let acknowledged = numbers(&done.acknowledged);
    let lost: Vec<_> = acknowledged.difference(&there).collect();
    expect(lost.is_empty(), || format!("lost: {lost:?}"))?;
    let unknown = numbers(&done.unknown);
    let unexpected: Vec<_> =
        there.iter().filter(|n| !acknowledged.contains(n) && !unknown.contains(n)).collect();
    expect(unexpected.is_empty(), || format!("never written: {unexpected:?}"))?;
    expect(!acknowledged.is_empty(), || "nothing was acknowledged".to_owned())?;
    Ok(acknowledged.len())
}

fn numbers(ranges: &[RangeInclusive<u32>]) -> BTreeSet<u32> {
    ranges.iter().cloned().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verification_detects_lost_writes_and_changed_sessions() {
        let done = ClientSummary {
            client: 0,
            sessions: ["ab".into(), "ab".into()],
            acknowledged: vec![0..=1, 3..=3],
            unknown: vec![2..=2; 1],
        };
        let verify = |done: &ClientSummary, names: &[&str], owner: &str| {
            let names: Vec<String> = names.iter().map(|&name| name.into()).collect();
            verify_client(done, &names, Some(&owner.to_owned())).map_err(|error| error.to_string())
        };
        assert_eq!(verify(&done, &["0000000", "0000001", "0000003"], "ab"), Ok(3));
        assert_eq!(verify(&done, &["0000000", "0000001", "0000002", "0000003"], "ab"), Ok(3));
        assert_eq!(verify(&done, &["0000000", "0000003"], "ab"), Err("lost: [1]".into()));
        assert!(verify(&done, &["0000000", "0000001", "0000003", "0000004"], "ab").is_err());
        assert!(verify(&done, &["0000000", "0000001", "0000003"], "cd").is_err());
        let moved = ClientSummary { sessions: ["ab".into(), "cd".into()], ..done };
        assert!(verify(&moved, &["0000000", "0000001", "0000003"], "ab").is_err());
    }
}
