//! The background task that maintains a [`PersistentNode`](super::PersistentNode).

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use zabra_client::{
    Client, CreateMode, Error as ClientError, EventType, OneShot, SessionState, Stat, StateStream,
};

use super::{NodeSpec, NodeState};
use crate::common::retry::Backoff;
use crate::common::{Error, Result, name, path, session};

/// The delay before retrying after the server rejected a request.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

/// A command that a `PersistentNode` handle sends to its background task. If all senders are dropped, the
/// task behaves as if the handle had been closed.
#[derive(Debug)]
pub(super) enum Command {
    Set(Bytes, oneshot::Sender<Result<()>>),
    Close(oneshot::Sender<Result<()>>),
    Leave(oneshot::Sender<()>),
}

/// The reason the background task that maintains the node stops.
enum StopReason {
    Close(Option<oneshot::Sender<Result<()>>>),
    Leave(Option<oneshot::Sender<()>>),
    /// The client has shut down.
    Client,
}

pub(super) struct Keeper {
    client: Client,
    spec: NodeSpec,
    commands: mpsc::Receiver<Command>,
    state: watch::Sender<NodeState>,
    data: watch::Sender<Bytes>,
    states: StateStream,
    /// The node's actual path, once it is known. The path does not change afterwards.
    path: Option<String>,
    /// Whether the reply to a create request was lost, so that the znode may or may not exist.
    in_doubt: bool,
    /// The result channels of `set_data` calls whose data has not been written to the server yet.
    pending_writes: Vec<oneshot::Sender<Result<()>>>,
    /// Whether this task found an existing znode instead of creating it. If so, its data may differ from the
    /// desired data.
    found: bool,
    /// Whether this task has ever seen the znode exist with the expected owner. If so, the znode must be
    /// deleted on close.
    was_in_place: bool,
}

/// The result of checking whether the maintained znode exists and which session owns it.
enum NodeCheck {
    Ours(Stat, OneShot),
    Foreign(Stat, OneShot),
    /// The node was missing and a create was attempted. Check again.
    Again,
}

impl Keeper {
    pub(super) fn new(
        client: Client,
        spec: NodeSpec,
        commands: mpsc::Receiver<Command>,
        state: watch::Sender<NodeState>,
        data: watch::Sender<Bytes>,
    ) -> Self {
        let states = client.states();
        let path = (!spec.mode.is_sequential()).then(|| spec.path.clone());
        Self {
            client,
            spec,
            commands,
            state,
            data,
            states,
            path,
            in_doubt: false,
            pending_writes: Vec::new(),
            found: true,
            was_in_place: false,
        }
    }

    pub(super) async fn run(mut self) {
        let end = tokio::select! {
            biased;
            never = report_outages(self.client.clone(), self.state.clone()) => match never {},
            end = self.maintain_node() => end,
        };
        match end {
            StopReason::Close(answer) => {
                let result = self.delete().await;
                self.state.send_replace(NodeState::Closed);
                match answer {
                    // The caller may have stopped waiting.
                    Some(answer) => drop(answer.send(result)),
                    None => {
                        if let Err(error) = result {
                            tracing::warn!(path = self.spec.path, %error, "cannot delete the znode while closing the persistent node recipe");
                        }
                    }
                }
            }
            StopReason::Leave(answer) => {
                self.state.send_replace(NodeState::Closed);
                if let Some(answer) = answer {
                    let _ = answer.send(());
                }
            }
            StopReason::Client => {
                self.state.send_replace(NodeState::Closed);
            }
        }
    }

    async fn maintain_node(&mut self) -> StopReason {
        let mut backoff = Backoff::default();
        loop {
            let end = match self.check_node().await {
                Ok(NodeCheck::Again) => None,
                Ok(NodeCheck::Ours(stat, watch)) => {
                    backoff = Backoff::default();
                    self.monitor_own_node(&stat, watch).await
                }
                Ok(NodeCheck::Foreign(stat, watch)) => self.handle_foreign_node(&stat, watch).await,
                Err(error) => self.handle_error(error, &mut backoff).await,
            };
            if let Some(end) = end {
                return end;
            }
        }
    }

    /// Checks whether the node exists and sets a watch on it. Creates the node if it is missing.
    async fn check_node(&mut self) -> Result<NodeCheck, ClientError> {
        let Some(path) = self.path.clone() else {
            self.create().await?;
            return Ok(NodeCheck::Again);
        };
        let (stat, watch) = self.client.exists(&path).watch().await?;
        let Some(stat) = stat else {
            self.set_state(NodeState::Absent);
            drop(watch);
            self.create().await?;
            return Ok(NodeCheck::Again);
        };
        self.in_doubt = false;
        let ours = if self.spec.mode.is_ephemeral() { self.client.session_id().raw() } else { 0 };
        if stat.ephemeral_owner != ours {
            return Ok(NodeCheck::Foreign(stat, watch));
        }
        if self.found || !self.pending_writes.is_empty() {
            // This write also triggers our own watch, which causes one more check.
            self.write(&path).await?;
        }
        Ok(NodeCheck::Ours(stat, watch))
    }

    async fn create(&mut self) -> Result<(), ClientError> {
        if self.in_doubt
            && self.path.is_none()
            && self.spec.unique
            && let Some(path) = self.find().await?
        {
            self.path = Some(path);
            return Ok(());
        }
        let spec = &self.spec;
        let (path, mode) = match &self.path {
            Some(path) => (path, without_sequential(spec.mode)),
            None => (&spec.path, spec.mode),
        };
        let mut create = self.client.create(path, &spec.data).mode(mode);
        if let Some(ttl) = spec.ttl {
            create = create.ttl(ttl);
        }
        if let Some(acl) = &spec.acl {
            create = create.acl(acl.iter().cloned());
        }
        if spec.parents {
            create = create.parents_as_containers();
        }
        self.in_doubt = true;
        match create.await {
            Ok(created) => {
                self.in_doubt = false;
                self.path = Some(created.path);
                self.found = false;
                self.complete_pending_writes();
                Ok(())
            }
            // The node already exists. The next `check_node` call determines which session owns it.
            Err(error) if error.is_node_exists() => {
                self.found = true;
                Ok(())
            }
            Err(error) => {
                self.in_doubt = error.outcome() != zabra_client::Outcome::DidNotHappen;
                Err(error)
            }
        }
    }

    /// Finds the sequential node created by an attempt whose reply was lost.
    async fn find(&self) -> Result<Option<String>, ClientError> {
        let Some((parent, base)) = self.spec.path.rsplit_once('/') else { return Ok(None) };
        let parent = if parent.is_empty() { "/" } else { parent };
        // Sync first, because the create may have reached the leader through a different server.
        self.client.sync(parent).await?;
        let names = match self.client.children(parent).await {
            Err(error) if error.is_no_node() => return Ok(None),
            names => names?,
        };
        for child in names.iter().filter(|child| child.starts_with(base) && name::sequence(child).is_some()) {
            let path = path::join(parent, child);
            let stat = self.client.exists(&path).await?;
            let session = self.client.session_id().raw();
            if stat.is_some_and(|stat| !self.spec.mode.is_ephemeral() || stat.ephemeral_owner == session) {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Writes the desired data to the znode. A missing znode is not an error, because the next `check_node`
    /// call recreates it.
    async fn write(&mut self, path: &str) -> Result<(), ClientError> {
        match self.client.set(path, &self.spec.data).await {
            Ok(_) => {
                self.found = false;
                self.complete_pending_writes();
                Ok(())
            }
            Err(error) if error.is_no_node() => Ok(()),
            Err(error) if session::is_outage(&error) => Err(error),
            Err(error) if self.pending_writes.is_empty() => {
                // The node belongs to another client and is readable but not writable. It exists, so it is
                // not reported as an error to the caller.
                tracing::warn!(path, %error, "cannot write the data of the persistent node");
                self.found = false;
                Ok(())
            }
            Err(error) => {
                for answer in self.pending_writes.drain(..) {
                    let _ = answer.send(Err(Error::Client(error.clone())));
                }
                Ok(())
            }
        }
    }

    fn complete_pending_writes(&mut self) {
        for answer in self.pending_writes.drain(..) {
            let _ = answer.send(Ok(()));
        }
    }

    /// Processes watch events and the handle's commands while the maintained znode exists. Returns `None`
    /// when the znode must be checked again, or the reason to stop maintaining it.
    async fn monitor_own_node(&mut self, stat: &Stat, mut watch: OneShot) -> Option<StopReason> {
        let path = self.path.clone().unwrap_or_default();
        self.spec.take_over = false;
        self.was_in_place = true;
        self.report_in_place(&path, stat);
        loop {
            tokio::select! {
                biased;
                event = &mut watch => {
                    if matches!(event.kind, EventType::NodeDeleted) || self.spec.mode.is_ephemeral() && event.kind.is_end() {
                        self.set_state(NodeState::Absent);
                    }
                    return None;
                }
                state = self.states.next() => match state {
                    Some(SessionState::Disconnected) => self.set_state(NodeState::InDoubt { path: path.clone() }),
                    // If the node was deleted in the meantime, the watch reports it.
                    Some(state) if state.is_connected() => self.report_in_place(&path, stat),
                    Some(_) => {}
                    None => return Some(StopReason::Client),
                },
                command = self.commands.recv() => match self.handle_command(command) {
                    Some(end) => return Some(end),
                    // If the write fails, the next check finds the cause.
                    None => drop(self.write(&path).await),
                },
            }
            if !self.pending_writes.is_empty() {
                return None;
            }
        }
    }

    /// Publishes the state of the maintained znode after a successful check: `InPlace` (exists), or `InDoubt`
    /// if the client has disconnected since `stat` was read. Publishing `InPlace` after a disconnect would
    /// leave a stale state, because [`report_outages`] reacts to each disconnect only once.
    fn report_in_place(&self, path: &str, stat: &Stat) {
        let path = path.to_owned();
        self.set_state(match self.client.state() {
            SessionState::Disconnected => NodeState::InDoubt { path },
            _ => NodeState::InPlace { path, czxid: stat.czxid },
        });
    }

    /// Handles the case that another session owns a znode at the maintained path. Deletes that znode if
    /// `take_over` is set, and otherwise waits until it is deleted.
    async fn handle_foreign_node(&mut self, stat: &Stat, mut watch: OneShot) -> Option<StopReason> {
        let path = self.path.clone().unwrap_or_default();
        if self.spec.take_over {
            match self.client.delete(&path).version(stat.version).await {
                Err(error) if session::is_outage(&error) => {}
                Err(error) if error.is_no_node() || error.is_bad_version() => {}
                Err(error) => {
                    tracing::warn!(path, %error, "cannot take over the persistent node from another session that still owns it");
                    self.spec.take_over = false;
                }
                Ok(()) => {}
            }
            return None;
        }
        self.set_state(NodeState::Waiting { path });
        loop {
            tokio::select! {
                biased;
                _ = &mut watch => return None,
                command = self.commands.recv() => {
                    // Data that is set in the meantime is written once the path is free.
                    if let Some(end) = self.handle_command(command) {
                        return Some(end);
                    }
                }
            }
        }
    }

    /// Handles a failed request. After a connection loss, waits for a reconnect. If the server rejected the
    /// request, publishes the error and pauses.
    async fn handle_error(&mut self, error: ClientError, backoff: &mut Backoff) -> Option<StopReason> {
        if session::is_outage(&error) {
            if !session::connected(&self.client, &mut self.states).await {
                return Some(StopReason::Client);
            }
            backoff.pause().await;
            return None;
        }
        tracing::warn!(path = self.spec.path, %error, "cannot maintain the persistent node");
        self.set_state(NodeState::Refused(error));
        tokio::select! {
            () = tokio::time::sleep(REFUSED_PAUSE) => None,
            command = self.commands.recv() => self.handle_command(command),
        }
    }

    fn handle_command(&mut self, command: Option<Command>) -> Option<StopReason> {
        match command {
            None => Some(StopReason::Close(None)),
            Some(Command::Close(answer)) => Some(StopReason::Close(Some(answer))),
            Some(Command::Leave(answer)) => Some(StopReason::Leave(Some(answer))),
            Some(Command::Set(data, answer)) => {
                self.data.send_replace(data.clone());
                self.spec.data = data;
                self.pending_writes.push(answer);
                None
            }
        }
    }

    fn set_state(&self, new: NodeState) {
        self.state.send_if_modified(|state| {
            let changes = *state != new;
            if changes {
                *state = new;
            }
            changes
        });
    }

    /// Deletes the maintained znode on close, unless deletion is disabled, the znode was never created, or
    /// another session owns it.
    async fn delete(&mut self) -> Result<()> {
        if !self.spec.delete || !(self.was_in_place || self.in_doubt) {
            return Ok(());
        }
        let mut backoff = Backoff::default();
        loop {
            match self.try_delete().await {
                Err(error) if session::is_outage(&error) => {
                    if !session::connected(&self.client, &mut self.states).await {
                        // An ephemeral node is deleted with its session.
                        return if self.spec.mode.is_ephemeral() { Ok(()) } else { Err(error.into()) };
                    }
                    backoff.pause().await;
                }
                result => return Ok(result?),
            }
        }
    }

    async fn try_delete(&mut self) -> Result<(), ClientError> {
        if self.path.is_none() && self.spec.unique {
            self.path = self.find().await?;
        }
        let Some(path) = &self.path else { return Ok(()) };
        if self.in_doubt {
            // Sync first, because the create may have reached the leader through a different server.
            self.client.sync(path).await?;
        }
        if self.spec.mode.is_ephemeral() {
            // If our session expired in the meantime, the node may belong to a successor.
            let stat = self.client.exists(path).await?;
            if stat.is_none_or(|stat| stat.ephemeral_owner != self.client.session_id().raw()) {
                return Ok(());
            }
        }
        match self.client.delete(path).await {
            Err(error) if error.is_no_node() => Ok(()),
            result => result,
        }
    }
}

/// Changes the znode's reported state from `InPlace` (exists) to `InDoubt` (unknown) whenever the connection
/// is lost. This runs concurrently with the loop that maintains the znode, because that loop can be blocked
/// on a request for the whole outage.
async fn report_outages(client: Client, state: watch::Sender<NodeState>) -> ! {
    let mut changes = client.states();
    while changes.next().await.is_some() {
        // Check the client's current state, not the queued state change: after a short outage, the client may
        // have reconnected and the node may be `InPlace` again.
        state.send_if_modified(|state| match state {
            NodeState::InPlace { path, .. } if client.state() == SessionState::Disconnected => {
                *state = NodeState::InDoubt { path: std::mem::take(path) };
                true
            }
            _ => false,
        });
    }
    std::future::pending().await
}

/// Returns the non-sequential equivalent of `mode`, for recreating a node that already has its sequence
/// number.
const fn without_sequential(mode: CreateMode) -> CreateMode {
    match mode {
        CreateMode::EphemeralSequential => CreateMode::Ephemeral,
        CreateMode::PersistentSequential => CreateMode::Persistent,
        CreateMode::PersistentSequentialWithTtl => CreateMode::PersistentWithTtl,
        other => other,
    }
}
