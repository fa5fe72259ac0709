//! Formats the plan, the progress and the result, and chooses the exit code.

use std::collections::BTreeSet;
use std::time::Duration;

use indicatif::{HumanBytes, HumanCount};
use serde_json::{Value, json};
use zabra_cli::exit::{Code, Failure};
use zabra_probe::Release;
use zabra_types::ServerId;

use super::monitor::{Ending, Status};
use super::plan::{Plan, SizeSource};

pub(super) fn plan_text(plan: &Plan) -> String {
    let (facts, limits) = (&plan.facts, &plan.limits);
    let versions: Vec<_> = versions(plan).into_iter().collect();
    let source = match plan.size_source {
        SizeSource::Mntr => "",
        SizeSource::Snapshot => " (the size of its last one)",
        SizeSource::Assumed => " (at 1 KiB per znode, because mntr is not allowed)",
    };
    let available = facts.memory_available.map_or("unknown".to_owned(), |len| HumanBytes(len).to_string());
    let mut lines = vec![
        format!(
            "Ensemble  {}, {} voters, {} znodes",
            versions.join(" and "),
            plan.voters,
            HumanCount(facts.znodes)
        ),
        format!(
            "Leader    sends a snapshot of about {}{source}, which takes one CPU and {} at 1 Gbit/s.",
            HumanBytes(plan.snapshot_len),
            duration(Duration::from_secs(plan.snapshot_len.div_ceil(125_000_000))),
        ),
        "          Meanwhile it serves clients, and queues their writes for the shadow in its heap."
            .to_owned(),
        format!("Shadow    joins as observer {}, without a vote or a client port.", plan.id),
        format!(
            "          It leaves if it lags by {} ({} during a snapshot) or by about {} of writes.",
            duration(limits.lag),
            duration(limits.sync_lag),
            HumanBytes(limits.queue_len),
        ),
        format!("Memory    {} needed, {available} available", HumanBytes(plan.memory_needed)),
        format!(
            "Disk      {} needed, {} free in {}",
            HumanBytes(plan.disk_needed),
            HumanBytes(facts.disk_free),
            facts.scratch_parent.display(),
        ),
    ];
    if facts.shares_log_disk {
        lines.push(
            "          The member's transaction log is on the same disk; --scratch selects another."
                .to_owned(),
        );
    }
    if plan.silent_voters() > 0 {
        lines.insert(1, format!("          Only {} of the voters answered.", facts.voters_serving));
    }
    lines.join("\n")
}

pub(super) fn plan_json(plan: &Plan) -> Value {
    let (facts, limits) = (&plan.facts, &plan.limits);
    json!({
        "event": "plan",
        "versions": versions(plan),
        "voters": plan.voters,
        "voters_answered": facts.voters_serving,
        "znodes": facts.znodes,
        "id": plan.id.get(),
        "snapshot_bytes": plan.snapshot_len,
        "size_source": match plan.size_source {
            SizeSource::Mntr => "mntr",
            SizeSource::Snapshot => "snapshot",
            SizeSource::Assumed => "assumed",
        },
        "memory_needed_bytes": plan.memory_needed,
        "memory_available_bytes": facts.memory_available,
        "disk_needed_bytes": plan.disk_needed,
        "disk_free_bytes": facts.disk_free,
        "scratch": facts.scratch_parent.to_string_lossy(),
        "shares_log_disk": facts.shares_log_disk,
        "max_lag_seconds": limits.lag.as_secs_f64(),
        "max_sync_lag_seconds": limits.sync_lag.as_secs_f64(),
        "max_queue_bytes": limits.queue_len,
    })
}

fn versions(plan: &Plan) -> BTreeSet<String> {
    let name =
        |version| Release::of(version).map_or("Zabra".to_owned(), |release| format!("ZooKeeper {release}"));
    plan.facts.versions.iter().map(|(_, version)| name(version)).collect()
}

pub(super) fn progress_text(plan: &Plan, status: &Status) -> String {
    let now = &status.replication;
    let figures = format!("lag {}, memory {}", duration(status.lag), HumanBytes(status.memory));
    match (now.leader, now.epoch, status.snapshot_received) {
        (None, ..) => "looking for the leader".to_owned(),
        (Some(leader), None, None) => format!("synchronizing with server {leader}: {figures}"),
        (Some(leader), None, Some(len)) => format!(
            "snapshot from server {leader}: {} of about {}, {figures}",
            HumanBytes(len),
            HumanBytes(plan.snapshot_len)
        ),
        (Some(leader), Some(_), _) => {
            let digest = match (now.first_mismatch, now.digest_matches) {
                (Some(zxid), _) => format!("DIFFERS at {zxid}"),
                (None, 0) => "not compared".to_owned(),
                (None, count) => format!("matches ({})", HumanCount(count)),
            };
            format!("following server {leader}: digest {digest}, {figures}, zxid {}", now.stored)
        }
    }
}

pub(super) fn progress_json(plan: &Plan, status: &Status) -> Value {
    let now = &status.replication;
    json!({
        "event": "progress",
        "state": match (now.leader, now.epoch) {
            (None, _) => "looking",
            (Some(_), None) => "synchronizing",
            (Some(_), Some(_)) => "following",
        },
        "leader": now.leader.map(ServerId::get),
        "zxid": now.stored.to_string(),
        "snapshot_received_bytes": status.snapshot_received,
        "lag_seconds": status.lag.as_secs_f64(),
        "lag_transactions": status.transactions_behind,
        "queue_bytes": status.queue_len,
        "memory_bytes": status.memory,
        "transactions": now.transactions,
        "digest": digest_json(plan, status),
    })
}

fn digest_json(plan: &Plan, status: &Status) -> Value {
    let now = &status.replication;
    json!({
        "verdict": match (now.first_mismatch, now.digest_matches) {
            (Some(_), _) => "differs",
            (None, 0) => "not compared",
            (None, _) => "matches",
        },
        "matches": now.digest_matches,
        "mismatches": now.digest_mismatches,
        "first_mismatch": now.first_mismatch.map(|zxid| zxid.to_string()),
        "reason": why_not_compared(plan, status),
    })
}

fn why_not_compared(plan: &Plan, status: &Status) -> Option<&'static str> {
    let now = &status.replication;
    let otherwise = "no transaction with a digest arrived after the snapshot";
    (now.digest_matches + now.digest_mismatches == 0).then(|| plan.why_no_digest().unwrap_or(otherwise))
}

pub(super) fn result_text(plan: &Plan, status: &Status, ending: &Ending) -> String {
    let now = &status.replication;
    let followed = match status.followed {
        None => "left before it was synchronized".to_owned(),
        Some(time) => format!(
            "followed for {}; transactions: {}, leader changes: {}, highest lag: {}",
            duration(time),
            HumanCount(now.transactions),
            status.leader_changes,
            duration(status.lag_max),
        ),
    };
    let compared = HumanCount(now.digest_matches + now.digest_mismatches);
    let digest = match (now.first_mismatch, why_not_compared(plan, status)) {
        (Some(zxid), _) => format!(
            "DIFFERS after {} of {compared} transactions, first at {zxid}",
            HumanCount(now.digest_mismatches)
        ),
        (None, Some(reason)) => format!("not compared: {reason}"),
        (None, None) => format!("matched after each of {compared} transactions"),
    };
    let note = match ending {
        Ending::Suspended => {
            "\n          A shadow cannot be suspended, because the leader would queue writes for it."
        }
        _ => "",
    };
    format!(
        "Result    {followed}{note}\nMemory    {} at most\nDigest    {digest}",
        HumanBytes(status.memory_max)
    )
}

pub(super) fn result_json(
    plan: &Plan,
    status: &Status,
    ending: &Ending,
    exit: &Result<(), Failure>,
) -> Value {
    let failure = exit.as_ref().err();
    json!({
        "event": "result",
        "ending": match ending {
            Ending::Finished => "finished",
            Ending::Stopped | Ending::Suspended => "stopped",
            Ending::Behind => "behind",
            Ending::LowMemory => "low_memory",
            Ending::LowDisk => "low_disk",
            Ending::NoLeader => "no_leader",
            Ending::NoAnswer => "no_answer",
            Ending::RepeatedSnapshot => "repeated_snapshot",
            Ending::Unstable => "unstable",
            Ending::Reconfigured => "reconfigured",
            Ending::Failed(_) => "failed",
        },
        "exit_code": failure.map_or(0, Failure::code),
        "error": failure.map(Failure::text),
        "followed_seconds": status.followed.map(|time| time.as_secs_f64()),
        "transactions": status.replication.transactions,
        "leader_changes": status.leader_changes,
        "snapshots": status.replication.snapshots,
        "highest_lag_seconds": status.lag_max.as_secs_f64(),
        "highest_memory_bytes": status.memory_max,
        "digest": digest_json(plan, status),
    })
}

/// Returns the command's result. `warnings` are the last lines of the observer's log.
pub(super) fn exit(
    plan: &Plan,
    status: &Status,
    ending: &Ending,
    warnings: &[String],
) -> Result<(), Failure> {
    let early = early_ending(plan, status, ending, warnings);
    let Some(zxid) = status.replication.first_mismatch else {
        return early.map_or(Ok(()), |(code, text)| Err(Failure::new(code, text)));
    };
    let mut text = format!(
        "after transaction {zxid}, Zabra's tree had another digest than the leader expected. Do not migrate yet. Run \
         `zabra migrate verify` to see whether the members differ from each other; if they agree, report this as a bug in Zabra."
    );
    text.extend(early.map(|(_, why)| format!("\nAlso, {why}")));
    Err(Failure::new(Code::Unexpected, text))
}

fn early_ending(
    plan: &Plan,
    status: &Status,
    ending: &Ending,
    warnings: &[String],
) -> Option<(Code, String)> {
    let log: String = warnings.iter().flat_map(|line| ["\n  ", line.as_str()]).collect();
    let limits = &plan.limits;
    Some(match ending {
        Ending::Finished | Ending::Stopped | Ending::Suspended if status.followed.is_some() => return None,
        Ending::Finished | Ending::Stopped | Ending::Suspended => {
            (Code::Incomplete, format!("the shadow was stopped before it had synchronized{log}"))
        }
        Ending::Behind => (
            Code::Resources,
            format!(
                "the shadow left to protect the leader's heap, because it was {} and {} transactions (about {}) behind. Use a \
                 faster host, disk or network. If the leader has heap to spare, raise --max-lag or --max-queue.",
                duration(status.lag),
                HumanCount(status.transactions_behind),
                HumanBytes(status.queue_len),
            ),
        ),
        Ending::LowMemory => (
            Code::Resources,
            format!(
                "the shadow left, because less than {} of memory was available; run it on a host with more memory",
                HumanBytes(limits.memory_reserve)
            ),
        ),
        Ending::LowDisk => (
            Code::Resources,
            format!(
                "the shadow left, because less than {} was free in {}; name a larger disk with --scratch",
                HumanBytes(limits.disk_reserve),
                plan.facts.scratch_parent.display()
            ),
        ),
        Ending::NoLeader => (Code::Incomplete, format!("{}{log}", no_leader(plan))),
        Ending::NoAnswer => (
            Code::Incomplete,
            "the shadow left, because no member answered `srvr`, so its lag was unknown; check the members' client ports"
                .to_owned(),
        ),
        Ending::RepeatedSnapshot => (
            Code::Incomplete,
            format!(
                "the shadow lost its connection, and left to spare the leader a second snapshot; the leader's log may show \
                 the cause{log}"
            ),
        ),
        Ending::Unstable => (
            Code::Incomplete,
            format!("the shadow left, because it kept losing its connection to the leader; check the network{log}"),
        ),
        Ending::Reconfigured => (
            Code::Incomplete,
            "the shadow left, because the ensemble's members were reconfigured; start it again with the new members".to_owned(),
        ),
        Ending::Failed(why) => (Code::Incomplete, format!("the shadow failed: {why}")),
    })
}

fn no_leader(plan: &Plan) -> String {
    let mut text = "the shadow could not synchronize with a leader. Check that the ensemble has one, that zoo.cfg lists the \
        current members, and that this host can reach their quorum and election ports."
        .to_owned();
    text.push_str(match plan.has_tls {
        true => " The members must also trust this host's quorum certificate, and it must name this host.",
        false => "",
    });
    text.push_str(match plan.has_sasl {
        true => " The members must also accept the learner's login in the JAAS file; with Kerberos, use a member's host.",
        false => "",
    });
    text
}

fn duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use zabra_server::Replication;
    use zabra_types::Zxid;

    use super::*;
    use crate::shadow::plan::tests::{facts, plan};

    fn status(digest_matches: u64, first_mismatch: Option<Zxid>) -> Status {
        let digest_mismatches = first_mismatch.iter().count() as u64;
        let replication =
            Replication { digest_matches, digest_mismatches, first_mismatch, ..Replication::default() };
        Status { replication, followed: Some(Duration::from_secs(1)), ..Status::default() }
    }

    #[test]
    fn mismatch_decides_the_exit_code_whatever_the_ending() {
        let code =
            |status, ending| exit(&plan(facts("3.9.5")), &status, &ending, &[]).err().map(|it| it.code());
        let (good, bad) = (status(5, None), status(5, Some(Zxid::from_raw(7))));
        assert_eq!(code(good, Ending::Stopped), None);
        assert_eq!(code(Status::default(), Ending::Stopped), Some(5));
        assert_eq!(code(good, Ending::Behind), Some(6));
        assert_eq!((code(bad, Ending::Finished), code(bad, Ending::Behind)), (Some(1), Some(1)));
    }

    #[test]
    fn result_says_why_no_digest_was_compared() {
        let text = |version| result_text(&plan(facts(version)), &status(0, None), &Ending::Finished);
        assert!(text("3.5.10-abc").ends_with("not compared: ZooKeeper has no digests before 3.6"));
        assert!(text("3.6.0-abc").contains("not compared: no transaction"));
    }
}
