//! The continuous archive: its store, its keys, and the zxids that it claims to hold.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::machine::{Machine, eventually, files_below, mount_disk, run};

/// The archive's statement about a zxid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    Restorable,
    /// The archive records a gap, or has the transaction but no base snapshot before it.
    Unrestorable,
    /// The archive does not mention the zxid.
    Absent,
}

pub(crate) struct Archive {
    disk: PathBuf,
    dir: PathBuf,
    /// The private keys, oldest first.
    keys: Vec<PathBuf>,
    pub(crate) is_failing: bool,
}

fn zxid(value: &Value) -> Option<i64> {
    i64::from_str_radix(value.as_str()?.strip_prefix("0x")?, 16).ok()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

impl Archive {
    pub(crate) fn new(machine: &Machine) -> Result<Self> {
        let disk = machine.path("store");
        mount_disk(&disk, "64m")?;
        Ok(Self { dir: disk.join("archive"), disk, keys: Vec::new(), is_failing: false })
    }

    pub(crate) fn url(&self) -> String {
        format!("file://{}", self.dir.display())
    }

    /// Switches to an empty location, for a new ensemble. The old location stays readable.
    pub(crate) fn relocate(&mut self, machine: &Machine) {
        self.dir = self.disk.join(format!("archive-{}", machine.port()));
    }

    pub(crate) fn set_failing(&mut self, is_failing: bool) -> Result<()> {
        if is_failing != self.is_failing {
            let mode = if is_failing { "remount,ro" } else { "remount,rw" };
            // The kernel refuses while a server has a file open for writing.
            eventually(|| run(Command::new("mount").args(["-o", mode]).arg(&self.disk)))?;
            self.is_failing = is_failing;
        }
        Ok(())
    }

    /// Generates a key, and returns the value for `archive.recipients`.
    pub(crate) fn add_key(&mut self, machine: &Machine) -> Result<String> {
        let key = machine.path("key");
        run(machine.zabra(&["archive", "keygen"]).arg(&key))?;
        let public = fs::read_to_string(key.with_extension("pub"))?;
        self.keys.push(key);
        Ok(public.trim().to_owned())
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Returns the options that give a command every key.
    pub(crate) fn all_keys(&self) -> Vec<String> {
        self.keys.iter().map(|key| format!("--identity={}", key.display())).collect()
    }

    /// Returns the option that gives a command only the current key.
    pub(crate) fn newest_key(&self) -> Option<String> {
        self.all_keys().pop()
    }

    /// Fails if any object contains `secret` in clear text.
    pub(crate) fn check_hidden(&self, secret: &str) -> Result<()> {
        for file in files_below(&self.dir) {
            // Pieces are joined and deleted meanwhile.
            let bytes = fs::read(&file).unwrap_or_default();
            let is_readable = String::from_utf8_lossy(&bytes).contains(secret);
            ensure!(!is_readable, "{} has clear text although the archive is encrypted", file.display());
        }
        Ok(())
    }

    pub(crate) fn info(&self, machine: &Machine) -> Result<Info> {
        let text = run(machine.zabra(&["archive", "info", "--json", &self.url()]).args(self.all_keys()))?;
        serde_json::from_str(&text).map(Info).context("cannot parse the output of `zabra archive info`")
    }
}

/// The output of `zabra archive info`.
pub(crate) struct Info(Value);

impl Info {
    pub(crate) fn coverage(&self, wanted: i64) -> Coverage {
        for timeline in list(&self.0["timelines"]).iter().rev() {
            let spans = list(&timeline["spans"]);
            let is_in_timeline = spans.first().is_some_and(|span| zxid(&span["after_zxid"]) <= Some(wanted));
            let span = spans.iter().find(|span| Some(wanted) <= zxid(&span["last_zxid"]));
            if let Some(span) = span.filter(|_| is_in_timeline) {
                let is_restorable = zxid(&span["restorable_from_zxid"]).is_some_and(|from| from <= wanted);
                return if is_restorable { Coverage::Restorable } else { Coverage::Unrestorable };
            }
        }
        Coverage::Absent
    }

    /// Returns whether the newest timeline ends at or after `zxid`, and can be restored to its end.
    pub(crate) fn has_reached(&self, wanted: i64) -> bool {
        let last = list(&self.0["timelines"]).last().and_then(|timeline| list(&timeline["spans"]).last());
        last.is_some_and(|span| {
            zxid(&span["last_zxid"]) >= Some(wanted) && zxid(&span["restorable_from_zxid"]).is_some()
        })
    }
}
