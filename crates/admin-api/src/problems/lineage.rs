//! Problems with members that have another history or no data.

use super::ProblemList;
use crate::{BlockedElection, LineageStatus, Severity};

/// Formats ids as `server 1` or `servers 1, 2 and 3`.
pub fn server_list(ids: &[i64]) -> String {
    let ids: Vec<_> = ids.iter().map(i64::to_string).collect();
    match ids.split_last() {
        Some((last, [])) => format!("server {last}"),
        Some((last, others)) => format!("servers {} and {last}", others.join(", ")),
        None => "no server".to_owned(),
    }
}

impl ProblemList {
    pub(super) fn lineage(&mut self, lineage: &LineageStatus) {
        let others: Vec<_> = lineage.conflicts.iter().map(|conflict| conflict.server).collect();
        if lineage.abandoned {
            self.add(
                Severity::Warning,
                "This server's history was abandoned, and the server waits for the leader's data.",
                "If the ensemble has no leader, start the voters that are down.",
            );
        } else if !others.is_empty() {
            self.add(
                Severity::Error,
                format!("This server's history differs from that of {}.", server_list(&others)),
                "Both sides keep their data. Run zabra ensemble histories to compare them and choose one.",
            );
        }
        if let Some(BlockedElection { empty, missing }) = &lineage.waiting {
            let lost = format!("No leader is elected, because data is missing on {}", server_list(empty));
            if missing.is_empty() {
                let advice = "To continue with the data that is left, run zabra ensemble recover zoo.cfg.";
                self.add(Severity::Error, format!("{lost}."), advice);
            } else if empty.is_empty() {
                self.add(
                    Severity::Error,
                    "No leader is elected, because voters were added in zoo.cfg, and most of the previous voters are missing.",
                    format!("Start {}. Remove the voters that are lost from every zoo.cfg.", server_list(missing)),
                );
            } else {
                let missing = server_list(missing);
                self.add(
                    Severity::Error,
                    format!("{lost}, and the latest writes may be only on {missing}."),
                    format!("Start {missing}. If that data is lost too, run zabra ensemble recover zoo.cfg."),
                );
            }
        }
        for id in &lineage.never_joined {
            self.add(
                Severity::Warning,
                format!("Server {id} is a voter, but has never joined a leader that runs Zabra."),
                "Start it, or remove it if it will not return. Until it has copied the data, it cannot stand in for a voter that fails.",
            );
        }
    }
}
