//! Decides what a restore into running servers does with the archive at their `archive.url`.
//!
//! A rebuilt ensemble looks the same as a rehearsal with production's settings. Both restore from an archive that
//! they have not written, so only the operator can decide that they take it over.

use std::time::{Duration, Instant};

use zabra_admin_api::ArchiveState;
use zabra_archive::replay::Archived;
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::print_stderr;
use zabra_types::{Epoch, Members, Zxid};

use super::RestoreArguments;
use crate::commands::ensemble::check_not_listening;
use crate::shared::archive_watch::ArchiveWatch;
use crate::shared::remote::{Remote, Server, Survey};
use crate::shared::source::{Source, State};

/// How long the leader may take to read its archive.
const ARCHIVER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) enum ArchivePlan<'a> {
    /// The servers have no archive, or continue their own.
    Unchanged,
    /// The servers refuse to write to the archive, also after the restore.
    NotArchiving {
        is_source: bool,
    },
    TakeOver(&'a Archived),
}

impl<'a> ArchivePlan<'a> {
    /// Fails if a requested takeover is impossible, or if the archive's writer is still running.
    pub(super) fn new(
        arguments: &RestoreArguments,
        remote: &Remote,
        leader: &Server,
        source: &'a Source,
        state: &State,
    ) -> Result<Self, Failure> {
        let has_read = |state| !matches!(state, ArchiveState::Starting | ArchiveState::Standby);
        // A restore from another source must not wait for a store that may be down.
        let waits = source.archived().is_some()
            && leader.survey.archive.as_ref().is_some_and(|it| !has_read(it.state));
        let later = waits.then(|| wait_for_archiver(remote, has_read)).flatten();
        let survey = later.as_ref().unwrap_or(&leader.survey);
        let status = survey.archive.clone().unwrap_or_default();
        let is_foreign = matches!(status.state, ArchiveState::Refused | ArchiveState::Superseded);
        let archived = source.archived().filter(|it| survey.archive_id.as_deref() == Some(it.archive().id()));
        if !arguments.take_over_archive {
            let is_source = archived.is_some();
            return Ok(if is_foreign { Self::NotArchiving { is_source } } else { Self::Unchanged });
        }
        let Some(archived) = archived.filter(|_| is_foreign || status.state == ArchiveState::Archiving)
        else {
            let text = format!(
                "nothing was changed: --take-over-archive needs the archive at the servers' archive.url as SOURCE, but {} does \
                 not report that it reads {}. Check its archive.url and its log",
                leader.name, source.name
            );
            return Err(Failure::new(Code::Invocation, text));
        };
        if !is_foreign {
            return Ok(Self::Unchanged);
        }
        let watch = ArchiveWatch::begin(archived)?;
        if !arguments.force {
            let (mut old, own) =
                (election_addresses(state.members.as_ref()), election_addresses(survey.members().as_ref()));
            old.retain(|address| !own.contains(address));
            remote.runtime.block_on(check_not_listening(old)).map_err(|failure| {
                let advice = "Stop it, or pass --force if it does not write to the archive";
                Failure::new(Code::Unexpected, format!("{}. {advice}", failure.text()))
            })?;
        }
        print_stderr("checking that no other ensemble writes to the archive");
        watch.finish(Duration::from_millis(status.interval_ms))?;
        Ok(Self::TakeOver(archived))
    }

    /// Prints the effect on the archive, before the user confirms the restore.
    pub(super) fn announce(&self) {
        print_stderr(match self {
            Self::Unchanged => return,
            Self::NotArchiving { is_source: true } => {
                "warning: archiving will not resume, because these servers do not own the archive at their archive.url. If the \
                 ensemble that wrote it is gone for good, restore with --take-over-archive. For a rehearsal or a clone, change \
                 archive.url"
            }
            Self::NotArchiving { is_source: false } => {
                "warning: these servers refuse to write to the archive at their archive.url, so the restored data may not be \
                 archived. The leader's log has the reason and the remedy"
            }
            Self::TakeOver(_) => {
                "These servers take over the archive: a new timeline starts there, and the old servers can no longer write to it."
            }
        });
    }

    /// Carries out the plan after the data at `source_zxid` has been restored into `epoch`. Returns the outcome for
    /// the JSON report.
    pub(super) fn finish(
        self,
        remote: &Remote,
        source_zxid: Zxid,
        epoch: Epoch,
    ) -> Result<&'static str, Failure> {
        let archived = match self {
            Self::Unchanged => return Ok("unchanged"),
            Self::NotArchiving { .. } => return Ok("not-archiving"),
            Self::TakeOver(archived) => archived,
        };
        let failed = |reason: &str| {
            let text = format!(
                "the data was restored, but archiving has not resumed: {reason}. The leader's log has the remedy"
            );
            Failure::new(Code::Storage, text)
        };
        let parent = archived.timeline_of(source_zxid).map(|parent| (parent, source_zxid));
        let claimed = archived.archive().claim_timeline(epoch, parent, "zabra restore --take-over-archive");
        // Servers that once owned the archive may have started the timeline themselves.
        if wait_for_archiver(remote, |state| state == ArchiveState::Archiving).is_none() {
            claimed.map_err(|error| failed(&error.to_string()))?;
            return Err(failed("the leader does not write to the new timeline"));
        }
        print_stderr(&format!("Archiving has resumed on timeline {epoch}."));
        Ok("taken-over")
    }
}

/// Returns the leader's survey once its archiver is in a wanted state, or `None` after a timeout.
fn wait_for_archiver(remote: &Remote, is_wanted: impl Fn(ArchiveState) -> bool) -> Option<Survey> {
    let begun = Instant::now();
    while begun.elapsed() < ARCHIVER_TIMEOUT {
        if let Ok(Server { survey, .. }) = remote.find_leader()
            && survey.archive.as_ref().is_some_and(|status| is_wanted(status.state))
        {
            return Some(survey);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    None
}

fn election_addresses(members: Option<&Members>) -> Vec<String> {
    let servers = members.into_iter().flat_map(|members| members.servers.values());
    servers
        .flat_map(|server| &server.addresses)
        .map(|at| format!("{}:{}", at.host, at.election_port))
        .collect()
}
