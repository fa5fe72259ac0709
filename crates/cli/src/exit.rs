//! All exit codes of the program. They match ZooKeeper's `ExitCode`.

/// A fatal error, with its message and exit code.
#[derive(Debug)]
pub struct Failure {
    code: Code,
    text: String,
    /// Whether the message has already been printed.
    pub(crate) reported: bool,
}

/// A process exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// An unexpected error.
    Unexpected = 1,
    /// Bad arguments or configuration.
    Invocation = 2,
    /// The data directory cannot be used.
    DataDirectory = 3,
    /// The admin server cannot start.
    AdminServer = 4,
    /// A check could not be completed. ZooKeeper has no such code.
    Incomplete = 5,
    /// The host has too little memory, disk space or speed for the command. ZooKeeper has no such code.
    Resources = 6,
    /// The log or a snapshot cannot be written or read.
    Storage = 10,
    /// The shell was given an unknown command.
    CommandNotFound = 127,
}

impl Failure {
    /// Creates a failure with a human-readable message.
    pub fn new(code: Code, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), reported: false }
    }

    /// Returns the exit code.
    pub fn code(&self) -> u8 {
        self.code as u8
    }

    /// Returns the error message.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Marks the failure as already printed.
    pub fn mark_reported(self) -> Self {
        Self { reported: true, ..self }
    }
}
