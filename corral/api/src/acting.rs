//! The command on whose behalf an [`Api`](crate::Api) changes the cluster state.

use std::sync::atomic::AtomicBool;

use uuid::Uuid;

use crate::caller::Caller;

/// A running command, with all that its event needs.
#[derive(Debug)]
pub(crate) struct Acting {
    pub(crate) command: &'static str,
    pub(crate) caller: Caller,
    /// The ID of the resource that the parameters name.
    pub(crate) subject: Option<Uuid>,
    /// The parameters that are safe to show, each as `NAME=VALUE`.
    pub(crate) details: Vec<String>,
    /// Whether the command has planned a change.
    pub(crate) has_planned: AtomicBool,
}
