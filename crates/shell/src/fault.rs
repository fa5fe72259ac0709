//! Shell command errors, worded as in zkCli.

use serde_json::{Value, json};
use zabra_types::KeeperError;

/// An error from a shell command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The exit code that the shell returns if the failed command is its last one.
    pub(crate) code: u8,
    /// The error message, in zkCli's wording. Empty if the command has already printed its own error output.
    pub(crate) text: String,
    /// The word in the command line that caused the error.
    pub(crate) place: FaultLocation,
    /// A suggestion for fixing the error.
    pub(crate) hint: Option<String>,
    /// The server's error code and the path that it refers to.
    pub(crate) keeper: Option<(KeeperError, Option<String>)>,
    /// Whether the command failed because standard output was closed, as by a broken pipe.
    pub(crate) is_output_closed: bool,
}

/// The position of the offending word in a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FaultLocation {
    /// The error does not refer to a specific word.
    Unknown,
    /// The offending word is at this index in the command line, where 0 is the command name. An index past
    /// the end means that a word is missing.
    At(usize),
    /// The offending word is the first one in the command line that equals this text.
    Word(String),
}

impl From<Option<usize>> for FaultLocation {
    fn from(word: Option<usize>) -> Self {
        word.map_or(Self::Unknown, Self::At)
    }
}

impl Fault {
    /// The exit code for a usage error, detected before anything was done.
    pub(crate) const MISUSE: u8 = 2;

    /// Creates a usage error. The command has done nothing.
    pub(crate) fn misuse(text: impl Into<String>) -> Self {
        Self { code: Self::MISUSE, ..Self::new(text) }
    }

    /// Creates an error with zkCli's default exit code.
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self {
            code: 1,
            text: text.into(),
            place: FaultLocation::Unknown,
            hint: None,
            keeper: None,
            is_output_closed: false,
        }
    }

    /// Creates an error from a server error code (`CliWrapperException`).
    pub(crate) fn keeper(error: KeeperError, path: Option<&str>) -> Self {
        let keeper = Some((error, path.map(str::to_owned)));
        Self { keeper, ..Self::new(zkcli_message(error, path)) }
    }

    /// Creates the error for a closed standard output.
    pub(crate) fn output_closed() -> Self {
        Self { is_output_closed: true, ..Self::new("") }
    }

    /// Marks the word at this index in the command line as the cause of the error.
    pub(crate) fn at(self, word: usize) -> Self {
        Self { place: FaultLocation::At(word), ..self }
    }

    /// Marks the first word in the command line with this text as the cause of the error.
    pub(crate) fn about(self, word: &str) -> Self {
        Self { place: FaultLocation::Word(word.to_owned()), ..self }
    }

    /// Adds a suggestion for fixing the error.
    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Removes the Java exception class name from the start of the error message. zkCli prints such a prefix.
    pub(crate) fn without_class(self) -> Self {
        match self.text.split_once(": ") {
            Some((class, text)) if class.starts_with("org.apache.") => Self { text: text.to_owned(), ..self },
            _ => self,
        }
    }

    /// Formats the error as JSON.
    pub(crate) fn json(&self) -> Value {
        let mut value = json!({ "error": self.text });
        if let Some(hint) = &self.hint {
            value["hint"] = hint.as_str().into();
        }
        if let Some((error, path)) = &self.keeper {
            value["name"] = error.name().into();
            value["code"] = error.code().into();
            value["path"] = path.as_deref().into();
        }
        value
    }
}

/// Returns zkCli's message for a server error (`CliWrapperException.getMessage`).
fn zkcli_message(error: KeeperError, path: Option<&str>) -> String {
    let of = path.unwrap_or("null");
    match error {
        KeeperError::NoNode => format!("Node does not exist: {of}"),
        KeeperError::NoChildrenForEphemerals => format!("Ephemerals cannot have children: {of}"),
        KeeperError::NodeExists => format!("Node already exists: {of}"),
        KeeperError::NotEmpty => format!("Node not empty: {of}"),
        KeeperError::NotReadOnly => format!("Not a read-only call: {of}"),
        KeeperError::InvalidAcl => format!("Acl is not valid : {of}"),
        KeeperError::NoAuth => format!("Insufficient permission : {of}"),
        KeeperError::BadArguments => format!("Arguments are not valid : {of}"),
        KeeperError::BadVersion => format!("version No is not valid : {of}"),
        KeeperError::QuotaExceeded => format!("Quota has exceeded : {of}"),
        KeeperError::ReconfigInProgress => {
            "Another reconfiguration is in progress -- concurrent reconfigs not supported (yet)".to_owned()
        }
        KeeperError::NewConfigNoQuorum => {
            "No quorum of new config is connected and up-to-date with the leader of last commmitted config - try \
             invoking reconfiguration after new servers are connected and synced"
                .to_owned()
        }
        other => keeper_message(java_name(other), path),
    }
}

/// Formats a message like `KeeperException.getMessage`.
pub(crate) fn keeper_message(name: &str, path: Option<&str>) -> String {
    match path {
        Some(path) if !path.is_empty() => format!("KeeperErrorCode = {name} for {path}"),
        _ => format!("KeeperErrorCode = {name}"),
    }
}

/// Returns the Java client's description of an error (`KeeperException.getCodeMessage`), which can differ
/// from the code's name.
pub(crate) fn java_name(error: KeeperError) -> &'static str {
    match error {
        KeeperError::NotEmpty => "Directory not empty",
        KeeperError::SessionExpired => "Session expired",
        KeeperError::SessionMoved => "Session moved",
        KeeperError::NotReadOnly => "Not a read-only call",
        KeeperError::EphemeralOnLocalSession => "Ephemeral node on local session",
        KeeperError::NoWatcher => "No such watcher",
        KeeperError::ReconfigDisabled => "Reconfig is disabled",
        KeeperError::SessionClosedRequireSaslAuth => "Session closed because client failed to authenticate",
        KeeperError::QuotaExceeded => "Quota has exceeded",
        KeeperError::ThrottledOp => "Op throttled due to high load",
        other => other.name(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_messages_match_zkcli() {
        for (error, path, text) in [
            (KeeperError::NoNode, Some("/a"), "Node does not exist: /a"),
            (KeeperError::InvalidAcl, None, "Acl is not valid : null"),
            (KeeperError::NoWatcher, Some("/a"), "KeeperErrorCode = No such watcher for /a"),
            (KeeperError::ReconfigDisabled, None, "KeeperErrorCode = Reconfig is disabled"),
        ] {
            assert_eq!(Fault::keeper(error, path).text, text);
        }
    }
}
