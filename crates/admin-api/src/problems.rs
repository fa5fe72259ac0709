//! Detects health problems and describes each with a recommended action.

use crate::{
    Agreement, ArchiveState, ArchiveStatus, Disk, Integrity, Member, MemberState, Problem, Role, Sample,
    ServerStatus, Severity,
};

/// The lag behind the leader, in transactions, above which a follower or observer is reported as a problem. A
/// smaller lag can appear just because the servers are queried at different moments.
const BEHIND_MAX: u64 = 10_000;
/// The threshold for reporting a write backlog. One is reported if more than this many writes are outstanding
/// in each of the last `OUTSTANDING_SAMPLES` samples (30 seconds).
const OUTSTANDING_MAX: i64 = 1000;
const OUTSTANDING_SAMPLES: usize = 30;
/// A threshold for the low disk space warning. A disk is reported as nearly full if its free space is below
/// both `1 / DISK_SHARE` of its size and `DISK_FREE_MAX` bytes.
const DISK_SHARE: u64 = 10;
const DISK_FREE_MAX: u64 = 10 << 30;
/// The free disk space in bytes below which low space is reported as an error instead of a warning, because
/// the disk may fill up within minutes.
const DISK_FREE_MIN: u64 = 256 << 20;
/// The duration of an unfinished write to the transaction log, in milliseconds, from which the disk counts as stuck.
const STALL_MIN_MS: u64 = 5000;
/// The remaining validity, in milliseconds, below which a certificate is reported.
const CERTIFICATE_WARNING_MS: i64 = 14 * 86_400_000;
/// The number of session expiries in the last few minutes that is still considered normal.
const EXPIRED_MAX: u64 = 10;
/// The archive lag, in milliseconds, above which the console shows a warning. With default settings, a
/// follower takes over archiving from a failing leader well before this lag is reached.
const ARCHIVE_LAG_MAX_MS: u64 = 60_000;
/// The age, in milliseconds, at which the last verification of the archive is reported as too old.
const ARCHIVE_VERIFIED_AGE_MAX_MS: i64 = 24 * 3_600_000;

/// Returns the current problems, most severe first. `may_fail` is the number of further voter failures that
/// can be tolerated, if known. `samples` covers the last few minutes.
pub fn problems(
    server: &ServerStatus,
    members: &[Member],
    may_fail: Option<u32>,
    samples: &[Sample],
) -> Vec<Problem> {
    let mut found = ProblemList::default();
    if server.role != Role::Standalone {
        found.quorum(server, members, may_fail);
        found.laggards(members);
        found.archivers(server, members);
    }
    found.server(server, samples);
    found.sorted()
}

/// Returns the problems that concern only one server, most severe first.
pub fn problems_of_server(server: &ServerStatus, samples: &[Sample]) -> Vec<Problem> {
    let mut found = ProblemList::default();
    found.server(server, samples);
    found.sorted()
}

fn is_unknown(member: &Member) -> bool {
    member.state == MemberState::Unknown
}

#[derive(Default)]
struct ProblemList(Vec<Problem>);

impl ProblemList {
    fn add(&mut self, severity: Severity, what: impl Into<String>, advice: impl Into<String>) {
        self.0.push(Problem { severity, what: what.into(), advice: advice.into() });
    }

    fn sorted(mut self) -> Vec<Problem> {
        self.0.sort_by_key(|problem| problem.severity);
        self.0
    }

    fn server(&mut self, server: &ServerStatus, samples: &[Sample]) {
        self.integrity(&server.integrity);
        self.data(server);
        if let Some(archive) = &server.archive {
            self.archive(archive);
            self.archive_contents(archive, server.time);
        }
        if server.resources.disk_reserve_reached {
            self.add(
                Severity::Error,
                "This server refuses to create or enlarge znodes, because its disk has less free space than diskReserveBytes.",
                "Free up space, enlarge the disk, or set autopurge.purgeInterval=1 and reload. Reads and deletes still work.",
            );
        }
        for disk in &server.resources.disks {
            self.disk(disk);
        }
        if server.resources.log_write_ms >= STALL_MIN_MS {
            self.add(
                Severity::Error,
                format!(
                    "A write to the transaction log has not finished after {} s. This server cannot store writes.",
                    server.resources.log_write_ms / 1000
                ),
                "Check the disk that holds dataLogDir, and the kernel's log.",
            );
        }
        self.settings(server);
        self.load(server, samples);
    }

    fn settings(&mut self, server: &ServerStatus) {
        if server.settings.file_invalid {
            self.add(
                Severity::Warning,
                "This server rejected its changed configuration file, and may not start again.",
                "It keeps its previous settings. Run zabra reload --dry-run to see the errors.",
            );
        }
        for certificate in &server.settings.certificates {
            let (severity, state) = match certificate.expires.saturating_sub(server.time) {
                ..=0 => (Severity::Error, "has expired, so new TLS connections fail"),
                1..CERTIFICATE_WARNING_MS => (Severity::Notice, "expires within 14 days"),
                _ => continue,
            };
            self.add(
                severity,
                format!("The certificate of {} {state}.", certificate.port),
                "Replace the key store. The server loads it without a restart.",
            );
        }
    }

    /// Reports a lost quorum, unavailable members, and the remaining fault tolerance.
    fn quorum(&mut self, server: &ServerStatus, members: &[Member], may_fail: Option<u32>) {
        let voters = members.iter().filter(|member| member.votes).count();
        let majority = voters / 2 + 1;
        let answering = members.iter().filter(|member| member.votes && member.role.is_some()).count();
        if !server.serves && !server.integrity.quarantined || server.role == Role::ReadOnly {
            let what = if server.serves {
                "This server has no quorum and serves only read-only clients."
            } else {
                "This server has no leader and is not serving clients."
            };
            let advice = if answering < majority {
                format!(
                    "Voters up: {answering} of {voters}. A quorum needs {majority}. Start the servers that are down."
                )
            } else {
                "Enough servers are up, so a leader should be elected shortly. If not, check their logs and that they can reach each \
                 other on the quorum and election ports in their server.N lines."
                    .to_owned()
            };
            self.add(Severity::Error, what, advice);
        }
        let unknown: Vec<_> = members.iter().filter(|member| is_unknown(member)).collect();
        if let Some(why) = unknown.first().and_then(|member| member.silent_because.as_deref()) {
            let names: Vec<_> = unknown.iter().map(|member| member.id.to_string()).collect();
            let servers = if names.len() == 1 { "server" } else { "servers" };
            self.add(
                Severity::Notice,
                format!("The status of {servers} {} is unknown: {why}.", names.join(", ")),
                "To check such a server, run zabra status with a client configuration for its port.",
            );
        }
        let left = match may_fail {
            None => "",
            Some(0) => " One more voter failure stops the ensemble.",
            Some(1) => " The ensemble tolerates one more failure.",
            Some(_) => " The ensemble tolerates at least two more failures.",
        };
        for member in members.iter().filter(|member| !member.is_this && !is_unknown(member)) {
            let name = name(member);
            if let Some(why) = &member.silent_because {
                let severity = if member.votes { Severity::Warning } else { Severity::Notice };
                let left = if member.votes { left } else { "" };
                let cause = if why == crate::NO_ANSWER { String::new() } else { format!(": {why}") };
                self.add(
                    severity,
                    format!("{name} is not responding{cause}."),
                    format!(
                        "Check whether the server is running and read the end of its log, then restart it.{left}"
                    ),
                );
            } else if member.status.as_ref().is_some_and(|status| status.integrity.quarantined) {
                self.add(
                    Severity::Warning,
                    format!("{name} is in quarantine, because its data is damaged or differs from the quorum's."),
                    "The server serves no clients until it has repaired itself. If this persists, read its log.",
                );
            } else if member.role == Some(Role::Looking) && server.serves {
                self.add(
                    Severity::Warning,
                    format!("{name} is running but has no leader."),
                    format!(
                        "The server may be catching up with the leader. If this persists, check that it can reach the leader on the ports in the server.N \
                         lines.{left}"
                    ),
                );
            }
        }
        if voters == 2 {
            self.add(
                Severity::Notice,
                "An ensemble with two voters stops if either of them fails.",
                "Add a third voter.",
            );
        }
        let mut versions: Vec<_> =
            members.iter().filter_map(|member| member.version.as_deref()).map(release_name).collect();
        versions.sort_unstable();
        versions.dedup();
        if versions.len() > 1 {
            self.add(
                Severity::Notice,
                format!("The servers run different versions: {}.", versions.join(", ")),
                "Servers with different versions can work together. Finish the upgrade when you can.",
            );
        }
    }

    fn laggards(&mut self, members: &[Member]) {
        for member in members {
            if let Some(behind) = member.behind.filter(|behind| *behind > BEHIND_MAX) {
                self.add(
                    Severity::Warning,
                    format!("{} is {behind} transactions behind the leader.", name(member)),
                    "That server's disk or network cannot keep up with the write rate. Its clients read stale data until the server catches up.",
                );
            }
        }
    }

    /// Reports the voters without an archive if other members have one. Joining servers do not inherit the
    /// `archive.*` settings, so replacing servers could otherwise end the archiving unnoticed.
    fn archivers(&mut self, server: &ServerStatus, members: &[Member]) {
        let archives = |member: &Member| {
            let status = if member.is_this { Some(server) } else { member.status.as_ref() };
            status.map(|status| status.archive.is_some())
        };
        if members.iter().any(|member| archives(member) == Some(true)) {
            for member in members.iter().filter(|member| member.votes && archives(member) == Some(false)) {
                self.add(
                    Severity::Warning,
                    format!("{} has no archive.url, although other members have one.", name(member)),
                    "The archive stops whenever those members are down. Copy their archive.* settings to this server, and restart it.",
                );
            }
        }
    }

    fn integrity(&mut self, integrity: &Integrity) {
        match integrity.agreement {
            Agreement::Differs if integrity.quarantined => self.add(
                Severity::Error,
                "This server's data differs from the quorum's. It serves no clients until it is repaired.",
                "The server repairs itself, at most twice a day. If this persists, read its log.",
            ),
            Agreement::Differs => self.add(
                Severity::Error,
                "This server serves data that differs from the quorum's.",
                "Set repair.enabled=true and restart the server. It will fetch the leader's data.",
            ),
            Agreement::Undecided => self.add(
                Severity::Error,
                "The members have different data, and no quorum shows which is right.",
                "Start any voters that are down. If the problem remains, back up every member and compare their data. Nothing is repaired automatically.",
            ),
            _ if integrity.quarantined => self.add(
                Severity::Error,
                "Data in this server's memory is damaged. It serves no clients until it is repaired.",
                "The server reloads its data from disk by itself. If this persists, read its log.",
            ),
            Agreement::Unknown | Agreement::Agrees => {}
        }
        let mut warn = |count: u64, what: &str, advice: &str| {
            if count > 0 {
                self.add(Severity::Warning, what, advice);
            }
        };
        warn(
            integrity.repairs,
            "This server's data was wrong and has been repaired.",
            "Check the machine's memory and disk. If files were replaced, they are in before-repair in the data directory.",
        );
        warn(
            integrity.memory_errors,
            "Data in this server's memory changed without a transaction.",
            "Check the machine's memory. Restart a standalone server, so that it loads its data from disk.",
        );
        warn(
            integrity.file_errors,
            "A snapshot or transaction log of this server was damaged.",
            "Check the machine's disk. The server's log names the file, and shows whether a new snapshot has replaced it.",
        );
    }

    fn data(&mut self, server: &ServerStatus) {
        let counters = &server.counters;
        // A comparison is more conclusive: the transactions may have come from a leader with wrong data.
        if counters.digest_mismatches > 0 && server.integrity.agreement == Agreement::Unknown {
            let advice = if server.role == Role::Standalone {
                "Back up this server's data directory and report a bug. This server has the only copy of your data, so remove nothing. If data is \
                 missing, restore a backup with zabra restore."
            } else {
                "Back up this server's data directory and report a bug. Then, only while all other servers are serving and on one server at a time: stop it, \
                 move everything except myid out of its data directory, and start it. It will fetch all data from the leader."
            };
            self.add(
                Severity::Error,
                "Digest mismatch: this server's data does not match its transactions.",
                advice,
            );
        }
        if counters.failed_snapshots > 0 {
            self.add(
                Severity::Warning,
                "The last snapshot could not be written.",
                "No data is lost, but the transaction logs grow until a snapshot succeeds. See the server's log for the cause.",
            );
        }
    }

    fn archive(&mut self, archive: &ArchiveStatus) {
        let cause =
            archive.error.as_deref().unwrap_or("See the server's log for the cause").trim_end_matches('.');
        let lag = archive.lag_ms / 1000;
        if matches!(archive.state, ArchiveState::Refused | ArchiveState::Superseded) {
            self.add(Severity::Error, "This server is not archiving its transactions.", format!("{cause}."));
        } else if archive.state == ArchiveState::Failing
            || archive.lag_ms.saturating_sub(archive.interval_ms) > ARCHIVE_LAG_MAX_MS
        {
            let what = if lag > 0 {
                format!(
                    "The archive is {lag} s behind the latest writes. A restore from the archive would lose the newer writes."
                )
            } else {
                "This server cannot use the archive.".to_owned()
            };
            let advice = format!("{cause}. Clients are not affected, and the server keeps trying.");
            self.add(Severity::Warning, what, advice);
        }
    }

    /// Reports the problems of the archive's base snapshots, verification and cleanup, and lost history.
    fn archive_contents(&mut self, archive: &ArchiveStatus, now: i64) {
        let advice = |cause: &str, rest: &str| format!("{}. {rest}", cause.trim_end_matches('.'));
        if let Some(cause) = &archive.base_error {
            let (severity, what) = if archive.base_missing {
                (
                    Severity::Error,
                    "The archive cannot be restored, because it has no base snapshot and uploads of one fail.",
                )
            } else {
                (
                    Severity::Warning,
                    "Uploads of base snapshots to the archive fail, so the archive grows and restores get slower.",
                )
            };
            self.add(
                severity,
                what,
                advice(cause, "The store must accept objects of 5 MiB. The server keeps trying."),
            );
        } else if archive.base_missing {
            let what = "The archive cannot be restored yet, because it has no base snapshot.";
            self.add(Severity::Warning, what, "The server is uploading one.");
        }
        let is_old = |time: i64| now.saturating_sub(time) > ARCHIVE_VERIFIED_AGE_MAX_MS;
        if let Some(cause) = &archive.verify_error {
            let what = "The archive failed its verification, so a restore from it would probably fail.";
            self.add(Severity::Error, what, advice(cause, "Take a backup, and run zabra archive verify."));
        } else if archive.state == ArchiveState::Archiving
            && archive.verified.as_ref().is_some_and(|it| is_old(it.time))
        {
            let what = "The archive has not been verified for more than a day.";
            self.add(Severity::Warning, what, "Check the server's log, and run zabra archive verify.");
        }
        if let Some(cause) = &archive.cleanup_error {
            let what = "The cleanup of the archive fails, so expired data is not deleted.";
            self.add(
                Severity::Warning,
                what,
                advice(cause, "The server needs permission to delete objects."),
            );
        }
        if archive.damages > 0 {
            self.add(
                Severity::Warning,
                "A verification found damaged or missing data in the archive.",
                "The server uploads a new base snapshot, but earlier times may not be restorable. Run zabra archive verify.",
            );
        }
        if archive.gaps > 0 {
            self.add(
                Severity::Warning,
                "The archive has a gap: some transactions were removed from the log before they could be archived.",
                "Times within the gap cannot be restored. The archive continues from a new base snapshot. To survive longer outages \
                 of the archive storage, raise archive.keepLogBytes.",
            );
        }
    }

    fn disk(&mut self, disk: &Disk) {
        let (Some(free), Some(total)) = (disk.free_bytes, disk.total_bytes) else { return };
        if free >= total / DISK_SHARE || free >= DISK_FREE_MAX {
            return;
        }
        let severity = if free < DISK_FREE_MIN { Severity::Error } else { Severity::Warning };
        self.add(
            severity,
            format!("The disk that holds {} has {} MiB left. The server stops when the disk is full.", disk.directory, free >> 20),
            format!(
                "Snapshots and logs take {} MiB. Free up space, or have the server purge old snapshots and logs by setting autopurge.snapRetainCount=3 and \
                 autopurge.purgeInterval=1.",
                disk.used_bytes >> 20
            ),
        );
    }

    fn load(&mut self, server: &ServerStatus, samples: &[Sample]) {
        let sum = |count: fn(&Sample) -> u64| samples.iter().map(count).sum::<u64>();
        let resources = &server.resources;
        if let (Some(open), Some(max)) = (resources.open_files, resources.open_files_max)
            && open > max / 10 * 9
        {
            self.add(
                Severity::Warning,
                format!("{open} of {max} file descriptors are in use. When they run out, no new client can connect."),
                "Raise the limit (ulimit -n, or LimitNOFILE in the systemd unit) and restart the server.",
            );
        }
        let slow = sum(|sample| sample.slow_syncs);
        if slow > 0 {
            self.add(
                Severity::Warning,
                format!("Slow fsyncs of the transaction log delayed writes: {slow} took longer than fsync.warningthresholdms in the last few minutes."),
                "Put the transaction log on a dedicated disk (dataLogDir).",
            );
        }
        let last = samples.iter().rev().take(OUTSTANDING_SAMPLES);
        if samples.len() >= OUTSTANDING_SAMPLES
            && let Some(least) = last.map(|sample| sample.outstanding).min()
            && least > OUTSTANDING_MAX
        {
            self.add(
                Severity::Warning,
                format!("At least {least} requests have been outstanding throughout the last 30 seconds."),
                "Writes arrive faster than the ensemble can commit them. The Traffic page shows the busiest clients.",
            );
        }
        let refused = sum(|sample| sample.refused_connections);
        if refused > 0 {
            self.add(
                Severity::Warning,
                format!("A connection limit was reached. Connections refused in the last few minutes: {refused}."),
                "See the server's log to find out which connection limit was reached. Raise that limit, or use the Sessions page to find the client that opens so many connections.",
            );
        }
        let expired = sum(|sample| sample.expired_sessions);
        if expired > EXPIRED_MAX.max(server.contents.sessions / 20) {
            self.add(
                Severity::Warning,
                format!("{expired} sessions expired in the last few minutes because their clients stopped responding."),
                "The Sessions page shows which clients were affected. Many expiries at once suggest a network problem; isolated expiries suggest that clients paused.",
            );
        }
    }
}

fn name(member: &Member) -> String {
    match &member.address {
        Some(address) => format!("Server {} ({address})", member.id),
        None => format!("Server {}", member.id),
    }
}

/// Returns the product and release in a version string such as `3.9.5-COMMIT, built on DATE`.
fn release_name(version: &str) -> String {
    let version = version.split(',').next().unwrap_or_default();
    match version.split_once("-zabra-") {
        Some((_, own)) => format!("Zabra {own}"),
        None => format!("ZooKeeper {}", version.split('-').next().unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use crate::{Contents, Counters, Resources};

    use super::*;

    fn server(role: Role) -> ServerStatus {
        ServerStatus {
            version: "3.9.5".to_owned(),
            id: Some(1),
            role,
            serves: role != Role::Looking,
            client_address: None,
            time: 0,
            started: 0,
            last_zxid: "0x0".to_owned(),
            latency_ms: 0.0,
            sync_ms: None,
            contents: Contents {
                nodes: 0,
                ephemerals: 0,
                data_bytes: 0,
                sessions: 0,
                connections: 0,
                watches: 0,
                outstanding: 0,
            },
            resources: Resources {
                memory_bytes: None,
                memory_max_bytes: None,
                cpu_seconds: None,
                open_files: Some(10),
                open_files_max: Some(1000),
                disks: Vec::new(),
                disk_reserve_reached: false,
                log_write_ms: 0,
            },
            counters: Counters {
                slow_syncs: 0,
                failed_snapshots: 0,
                digest_mismatches: 0,
                refused_connections: 0,
                expired_sessions: 0,
            },
            settings: crate::Settings::default(),
            integrity: Integrity::default(),
            archive: None,
        }
    }

    fn member(id: i64, role: Option<Role>) -> Member {
        Member {
            id,
            is_this: id == 1,
            votes: true,
            address: None,
            role,
            silent_because: role.is_none().then(|| "nobody listens".to_owned()),
            last_zxid: None,
            behind: Some(0),
            connections: None,
            outstanding: None,
            latency_ms: None,
            sync_ms: None,
            nodes: None,
            version: Some("3.9.5".to_owned()),
            state: if role.is_some() { MemberState::Up } else { MemberState::Down },
            ..Member::default()
        }
    }

    #[test]
    fn versions_are_named_by_product_and_release() {
        assert_eq!(release_name("3.9.5-293c895a8d96, built on 2026-02-11 20:18 UTC"), "ZooKeeper 3.9.5");
        assert_eq!(release_name("3.9.5-zabra-0.1.0, built on 2026-12-01 00:00 UTC"), "Zabra 0.1.0");
    }

    fn sample(outstanding: i64, expired_sessions: u64) -> Sample {
        Sample {
            time: 0,
            reads: 0.0,
            writes: 0.0,
            read_latency: None,
            write_latency: None,
            sync_latency: None,
            outstanding,
            connections: 0,
            watches: 0,
            expired_sessions,
            slow_syncs: 0,
            refused_connections: 0,
            cpu: None,
            memory_bytes: None,
        }
    }

    fn describe(problems: &[Problem]) -> String {
        problems
            .iter()
            .map(|problem| format!("{:?}: {} {}\n", problem.severity, problem.what, problem.advice))
            .collect()
    }

    #[test]
    fn no_problems_are_reported_for_healthy_servers() {
        let members = [Some(Role::Follower), Some(Role::Leader), Some(Role::Follower)];
        let members: Vec<_> = (1..).zip(members).map(|(id, role)| member(id, role)).collect();
        assert_eq!(problems(&server(Role::Follower), &members, Some(1), &vec![sample(5, 0); 60]), []);
        assert_eq!(problems(&server(Role::Standalone), &[member(0, Some(Role::Standalone))], None, &[]), []);
    }

    #[test]
    fn voter_without_the_archive_of_the_others_is_reported() {
        let mut members = [Role::Leader, Role::Follower, Role::Follower].map(|role| member(0, Some(role)));
        (members[0].is_this, members[1].id, members[1].status) = (true, 2, Some(server(Role::Follower)));
        let mut leader = server(Role::Leader);
        assert_eq!(problems(&leader, &members, Some(1), &[]), []);
        leader.archive = Some(ArchiveStatus::default());
        let found = problems(&leader, &members, Some(1), &[]);
        assert_eq!(found.len(), 1, "{}", describe(&found));
        assert!(found[0].what.starts_with("Server 2 has no archive.url"), "{}", describe(&found));
    }

    #[test]
    fn report_of_a_failed_server_says_how_many_more_failures_can_be_tolerated() {
        let members = [member(1, Some(Role::Leader)), member(2, None), member(3, Some(Role::Follower))];
        let found = problems(&server(Role::Leader), &members, Some(0), &[]);
        assert_eq!(found.len(), 1, "{}", describe(&found));
        assert_eq!(found[0].what, "Server 2 is not responding: nobody listens.");
        assert!(found[0].advice.ends_with("One more voter failure stops the ensemble."));
    }

    #[test]
    fn member_that_cannot_be_queried_is_reported_as_unknown() {
        let mut silent = member(2, None);
        silent.state = MemberState::Unknown;
        let found = problems(
            &server(Role::Leader),
            &[member(1, Some(Role::Leader)), silent, member(3, None)],
            None,
            &[],
        );
        let text = describe(&found);
        assert!(text.contains("Notice: The status of server 2 is unknown"), "{text}");
        assert!(text.contains("Server 3 is not responding") && !text.contains("failure"), "{text}");
    }

    #[test]
    fn advice_for_digest_mismatch_on_standalone_server_warns_against_removing_data() {
        let mut server = server(Role::Standalone);
        server.counters.digest_mismatches = 1;
        assert!(problems(&server, &[], None, &[])[0].advice.contains("remove nothing"));
    }

    #[test]
    fn quarantined_server_is_not_reported_as_leaderless() {
        let integrity =
            Integrity { agreement: Agreement::Differs, quarantined: true, ..Integrity::default() };
        let server = ServerStatus { integrity, serves: false, ..server(Role::Looking) };
        let text = describe(&problems(&server, &[], None, &[]));
        assert!(text.contains("differs from the quorum's") && !text.contains("no leader"), "{text}");

        let other = Member { status: Some(server), ..member(2, Some(Role::Looking)) };
        let text = describe(&problems(&self::server(Role::Leader), &[other], None, &[]));
        assert!(text.contains("Server 2 is in quarantine") && !text.contains("no leader"), "{text}");
    }

    #[test]
    fn certificate_is_reported_from_two_weeks_before_it_expires() {
        for (days, expected) in [(14, None), (13, Some(Severity::Notice)), (0, Some(Severity::Error))] {
            let mut server = server(Role::Standalone);
            let certificate =
                crate::Certificate { port: "secureClientPort".to_owned(), expires: days * 86_400_000 };
            server.settings.certificates.push(certificate);
            assert_eq!(
                problems_of_server(&server, &[]).first().map(|problem| problem.severity),
                expected,
                "{days}"
            );
        }
    }

    #[test]
    fn reached_disk_reserve_is_an_error() {
        let mut server = server(Role::Standalone);
        server.resources.disk_reserve_reached = true;
        assert!(
            describe(&problems(&server, &[], None, &[])).starts_with("Error: This server refuses to create")
        );
    }

    #[test]
    fn archive_lag_failures_and_gaps_are_reported() {
        let found = |state, lag_ms, gaps| {
            let error = ArchiveState::is_failure(state).then(|| "The bucket is gone.".to_owned());
            let archive = ArchiveStatus { state, error, lag_ms, gaps, ..ArchiveStatus::default() };
            let server = ServerStatus { archive: Some(archive), ..server(Role::Standalone) };
            describe(&problems(&server, &[], None, &[]))
        };
        assert_eq!(found(ArchiveState::Standby, 6000, 0), "");
        assert!(found(ArchiveState::Standby, 61_000, 0).starts_with("Warning: The archive is 61 s behind"));
        assert!(
            found(ArchiveState::Failing, 0, 0)
                .contains("cannot use the archive. The bucket is gone. Clients")
        );
        assert!(found(ArchiveState::Refused, 0, 0).starts_with("Error: This server is not archiving"));
        assert!(found(ArchiveState::Archiving, 0, 1).contains("has a gap"));
    }

    #[test]
    fn archive_verification_older_than_a_day_is_reported() {
        let found = |age: i64| {
            let mut server = server(Role::Standalone);
            let json = format!(r#"{{"time": {}, "zxid": "0x1", "method": "replay"}}"#, server.time - age);
            let (state, verified) = (ArchiveState::Archiving, serde_json::from_str(&json).unwrap());
            server.archive = Some(ArchiveStatus { state, verified, ..ArchiveStatus::default() });
            describe(&problems(&server, &[], None, &[]))
        };
        assert_eq!(found(ARCHIVE_VERIFIED_AGE_MAX_MS), "");
        assert!(found(ARCHIVE_VERIFIED_AGE_MAX_MS + 1).contains("not been verified"));
    }

    #[test]
    fn loss_of_quorum_is_listed_before_other_problems() {
        let members = [member(1, Some(Role::Looking)), member(2, None), member(3, None)];
        let found = problems(&server(Role::Looking), &members, None, &[]);
        assert_eq!(found[0].severity, Severity::Error);
        assert!(found[0].advice.contains("Voters up: 1 of 3. A quorum needs 2."), "{}", describe(&found));
        assert_eq!(found.len(), 3);
    }

    #[test]
    fn load_and_disk_problems_are_detected() {
        let mut busy = server(Role::Standalone);
        busy.resources.open_files = Some(950);
        busy.resources.disks = [(5, 1000), (200, 1000), (1 << 20, 4 << 20)]
            .map(|(free, total)| Disk {
                directory: "/d".to_owned(),
                used_bytes: 7 << 20,
                free_bytes: Some(free << 20),
                total_bytes: Some(total << 20),
            })
            .into();
        let found = problems(&busy, &[], None, &vec![sample(2000, 1); 60]);
        let text = describe(&found);
        assert_eq!(found.len(), 4, "{text}");
        assert!(text.starts_with("Error: The disk that holds /d has 5 MiB left"), "{text}");
        for part in ["950 of 1000 file descriptors", "At least 2000 requests", "60 sessions expired"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
