//! `corral key rotate`: replaces the cloud's key.
//!
//! The operator gives each host the new key. When all hosts have it, each one shuts down in order, replaces its key file
//! and starts again. No process ever accepts both keys from the network. `docs/internals/key-rotation.md` explains why the
//! holder of the old key cannot follow.

mod board;
mod channel;
mod client;
mod staging;

use std::cell::OnceCell;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corral_model::{EncryptionStage, HostId};
use corral_planner::rotation::{
    exposed_secrets, is_root_administrator, obstacles, refusal, stragglers, unclear_name,
};
use corral_store::{StateCache, StateKey, Store};
use rustix::fs::{Access, access};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::board::{Board, withdraw};
pub use self::channel::{Progress, Request};
pub use self::client::new_authority;
use self::staging::{parse_key, require_encryption};
use crate::data_dir::keyring::Keyring;
use crate::ensemble::Ensemble;
use crate::failure::Failure;
use crate::files::write_private;
use crate::tls::keys::CloudKey;

/// How often a host that has the new key checks whether the cloud switches.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a check waits for the ensemble.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a host asks the servers for their key. A server that is down must not hide the answers of the others.
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);

/// How long an answer waits for the ensemble, which includes loading the whole cluster state.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(40);

/// How long a host waits for the others to shut down. One of them may first have to end a live migration.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);

const LEAVE_INTERVAL: Duration = Duration::from_millis(200);

/// The handles of a host that has joined its cloud.
pub(crate) struct Joined {
    pub(crate) store: Store,
    pub(crate) cache: StateCache,
    pub(crate) id: HostId,
    /// Whether `cache` has the whole cluster state.
    pub(crate) sees_cloud: bool,
}

/// This host's part in a rotation.
pub(crate) struct Rotation<'a> {
    data: &'a Path,
    /// The key with which this process has started.
    key: &'a CloudKey,
    key_file: PathBuf,
    keyring: Keyring,
    listener: Option<UnixListener>,
    joined: OnceCell<Joined>,
    /// Whether the key file or the cluster state has another key, so that the process must restart.
    switched: watch::Sender<bool>,
}

impl<'a> Rotation<'a> {
    /// `key_file` is the value of `--key`.
    pub(crate) fn new(data: &'a Path, key: &'a CloudKey, key_file: Option<&Path>) -> Self {
        let key_file = key_file.map_or_else(|| data.join("corral.key"), Into::into);
        let listener = channel::listen(data)
            .inspect_err(|error| tracing::warn!(%error, "`corral key rotate` cannot reach this process"));
        Self {
            data,
            key,
            // A symbolic link must keep pointing to the key.
            key_file: key_file.canonicalize().unwrap_or(key_file),
            keyring: Keyring::of(data),
            listener: listener.ok(),
            joined: OnceCell::new(),
            switched: watch::Sender::new(false),
        }
    }

    pub(crate) fn attach(&self, joined: Joined) {
        self.joined.get_or_init(|| joined);
    }

    pub(crate) fn switched(&self) -> watch::Receiver<bool> {
        self.switched.subscribe()
    }

    pub(crate) fn has_switched(&self) -> bool {
        *self.switched.borrow()
    }

    /// Answers `corral key rotate`, and follows the cloud to the new key. Returns only after the switch of a host that has
    /// not joined its cloud, and so has nothing to shut down.
    pub(crate) async fn run(&self, ensemble: &Ensemble) {
        let mut had_key = false;
        while !self.has_switched() || self.joined.get().is_some() {
            let accepted = async {
                match &self.listener {
                    Some(listener) => listener.accept().await,
                    None => pending().await,
                }
            };
            // One more check follows the deletion of the new key, and withdraws the announcement.
            let has_key = self.next().is_some();
            let is_waiting = (has_key || had_key) && !self.has_switched();
            tokio::select! {
                accepted = accepted => match accepted {
                    Ok((mut stream, _)) => {
                        let Ok(request) = channel::receive(&mut stream).await else { continue };
                        let answer: channel::Answer = self.answer(ensemble, &request).await.map_err(|error| error.to_string());
                        let _ = timeout(CHECK_TIMEOUT, channel::write(&mut stream, &answer)).await;
                    }
                    Err(_) => sleep(POLL_INTERVAL).await,
                },
                () = sleep(POLL_INTERVAL), if is_waiting => {
                    had_key = has_key;
                    self.follow(ensemble).await;
                }
            }
        }
    }

    /// Switches to the new key, if this host has one and the cloud has switched or is about to.
    pub(crate) async fn follow(&self, ensemble: &Ensemble) {
        let followed = match (self.next(), self.joined.get()) {
            (Some(next), _) => self.follow_to(ensemble, &next, false).await,
            // The operator has deleted the new key.
            (None, Some(joined)) if !joined.cache.is_disconnected() => {
                let _ = timeout(CHECK_TIMEOUT, withdraw(&joined.store, joined.id)).await;
                Ok(())
            }
            (None, _) => Ok(()),
        };
        if let Err(error) = followed {
            tracing::error!(%error, "failed to switch to the cloud's new key; retrying");
        }
    }

    /// Requests a restart when the cluster state turns out to belong to another key, as after the restore of an earlier
    /// state under running hosts. The restart converts the state.
    pub(crate) async fn watch_state_key(&self, store: &Store) -> ! {
        let (mut states, mut checked) = (store.client().states(), store.session());
        loop {
            if store.session().is_none_or(|current| Some(current) == checked) {
                if states.next().await.is_none() {
                    pending::<!>().await;
                }
                continue;
            }
            let session = store.session();
            match store.state_key().await {
                Ok(StateKey::Own | StateKey::Unnamed) => checked = session,
                Ok(StateKey::Other | StateKey::Converting) => {
                    tracing::warn!(
                        "restarting, because the cluster state belongs to another key. VMs keep running"
                    );
                    self.switched.send_replace(true);
                    pending::<!>().await;
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Waits until the other hosts have recorded their shutdown. They could not do so after a majority of the voters has
    /// restarted, and the controller would then take them for lost.
    pub(crate) async fn await_other_hosts(&self) {
        let Some(Joined { store, cache, id, .. }) = self.joined.get().filter(|_| self.has_switched()) else {
            return;
        };
        let wait = async {
            while !cache.is_disconnected()
                && matches!(timeout(CHECK_TIMEOUT, withdraw(store, *id)).await, Ok(Ok(true)))
            {
                sleep(LEAVE_INTERVAL).await;
            }
        };
        let _ = timeout(LEAVE_TIMEOUT, wait).await;
    }

    /// Returns the new key, unless this process already uses it.
    fn next(&self) -> Option<CloudKey> {
        self.keyring.next().filter(|next| next.expose() != self.key.expose())
    }

    /// Without `is_thorough`, a host that is connected with the old key does not ask the voters for their key.
    async fn follow_to(
        &self,
        ensemble: &Ensemble,
        next: &CloudKey,
        is_thorough: bool,
    ) -> Result<(), Failure> {
        if self.has_switched() {
            return Ok(());
        }
        // This comes before the announcement, because hosts may share a key file, which the first of them replaces.
        self.keyring.keep(self.key)?;
        let read_order = async {
            let joined = self.joined.get().filter(|joined| !joined.cache.is_disconnected())?;
            let board = Board { store: &joined.store, next };
            board.announce(joined.id).await.ok()?;
            board.is_switch_ordered().await.ok()
        };
        let is_ordered = timeout(CHECK_TIMEOUT, read_order).await.ok().flatten();
        let is_due = match is_ordered {
            Some(is_ordered) if is_ordered || !is_thorough => is_ordered,
            _ => timeout(PROBE_TIMEOUT, ensemble.has_switched_to(next)).await.unwrap_or(Ok(false))?,
        };
        if is_due {
            // A host that has missed the end of the switch to encryption must not send the new key in plaintext.
            ensemble.commit_to(EncryptionStage::Enforcing)?;
            write_private(&self.key_file, &format!("{}\n", next.expose()))?;
            tracing::warn!("restarting with the cloud's new key. VMs keep running");
            self.switched.send_replace(true);
        }
        Ok(())
    }

    async fn answer(&self, ensemble: &Ensemble, request: &Request) -> Result<Progress, Failure> {
        let next = parse_key(&request.key)?;
        let is_current = next.expose() == self.key.expose();
        // A host can be interrupted in one rotation, and then miss the next.
        let is_overtaken = async || {
            !is_current
                && matches!(timeout(PROBE_TIMEOUT, ensemble.has_switched_to(&next)).await, Ok(Ok(true)))
        };
        if self.has_switched() || self.keyring.is_switching_to(self.key) && !is_overtaken().await {
            return match self.keyring.next().is_none_or(|staged| staged.expose() == next.expose()) {
                true => Ok(Progress::Switching),
                false => Err(Failure::Refused(
                    "this host is switching to another new key. Finish that rotation first, by running the command with \
                     that key"
                        .into(),
                )),
            };
        }
        if is_current && self.keyring.earlier()?.iter().all(|key| key == self.key.expose()) {
            return Err(Failure::Refused(
                "this is the current key. Generate a new key with `corral key`".into(),
            ));
        }
        let cache = timeout(ANSWER_TIMEOUT, self.whole_state()).await.ok().flatten();
        if let Some(reason) = cache.as_ref().and_then(|cache| unclear_name(&cache.world(), &request.without))
        {
            return Err(Failure::Refused(reason));
        }
        if is_current {
            return Ok(cache.map_or(Progress::Switching, |cache| outcome(&cache, &request.without)));
        }
        if let Some(reason) = cache.as_ref().and_then(|cache| refusal(&cache.world(), &request.without)) {
            return Err(Failure::Refused(reason));
        }
        self.stage(ensemble, &next)?;
        self.follow_to(ensemble, &next, true).await?;
        if self.has_switched() {
            return Ok(Progress::Switching);
        }
        let Some((cache, joined)) = cache.zip(self.joined.get()) else {
            return Ok(Progress::Disconnected);
        };
        let board = Board { store: &joined.store, next: &next };
        let decide = async {
            if joined.store.state_key().await? != StateKey::Own {
                return Err(Failure::Refused(format!(
                    "the ACL of the znode {}/cloud does not name the cloud's key, so Corral could not convert the cluster \
                     state. Restore that ACL",
                    joined.store.root()
                )));
            }
            let ready = board.ready_hosts().await?;
            let obstacles = obstacles(&cache.world(), &ready, &request.without);
            if !request.is_confirmed || !obstacles.is_empty() {
                return Ok(Progress::Staged { obstacles });
            }
            board.order_switch().await?;
            self.follow_to(ensemble, &next, false).await?;
            Ok(Progress::Switching)
        };
        let silent = || Failure::Local("the ensemble does not answer. Run the command again".into());
        timeout(ANSWER_TIMEOUT, decide).await.map_err(|_| silent())?
    }

    /// Returns `None` while this host is not connected.
    async fn whole_state(&self) -> Option<StateCache> {
        let joined = self.joined.get().filter(|joined| !joined.cache.is_disconnected())?;
        // The cache of a host that an external ensemble has locked out stays connected.
        timeout(CHECK_TIMEOUT, joined.store.client().children("/")).await.ok()?.ok()?;
        if joined.sees_cloud {
            Some(joined.cache.clone())
        } else {
            StateCache::start(&joined.store).await.ok()
        }
    }

    fn stage(&self, ensemble: &Ensemble, next: &CloudKey) -> Result<(), Failure> {
        require_encryption(self.data)?;
        if ensemble.is_external_plaintext() {
            return Err(Failure::Refused(
                "this host would send the new key to the external ensemble in plaintext. Restart it with --ensemble-ca".into(),
            ));
        }
        let directory = self.key_file.parent().unwrap_or(&self.key_file);
        if !self.key_file.is_file() || access(directory, Access::WRITE_OK).is_err() {
            return Err(Failure::Refused(format!(
                "Corral cannot replace the key file {}. Restart it with a --key file in a directory that it may write",
                self.key_file.display()
            )));
        }
        self.keyring.stage(next)
    }
}

fn outcome(cache: &StateCache, without: &[String]) -> Progress {
    let world = cache.world();
    let administrators = world.users.values().filter(|user| is_root_administrator(&world, user));
    Progress::Switched {
        stragglers: stragglers(&world, without),
        administrators: administrators.map(|user| user.name.clone()).collect(),
        exposed: exposed_secrets(&world),
    }
}
