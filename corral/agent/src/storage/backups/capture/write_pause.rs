//! Keeps a guest from writing between the tasks `Hold` and `Release`.

use std::time::Duration;

use corral_model::{CaptureResult, Consistency, Freeze, Instance};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::error::Error;
use crate::storage::backends::guests::Release;
use crate::storage::work::context::TaskContext;

/// How long a guest is frozen or paused at most. The time that its freeze hooks take does not count.
const LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
enum State {
    Beginning,
    Paused,
    Refused(String),
    Ended(Result<CaptureResult, String>),
}

/// A handle to the Tokio task that pauses a guest's writes. The guest continues when the last handle is dropped.
#[derive(Clone, Debug)]
pub(super) struct WritePause {
    state: watch::Receiver<State>,
    is_released: watch::Sender<bool>,
}

impl WritePause {
    pub(super) fn start(
        context: TaskContext,
        guest: Instance,
        (freeze, timeout_s): (Freeze, u8),
        must_pause: bool,
    ) -> Self {
        let ((publish, state), (is_released, mut release)) =
            (watch::channel(State::Beginning), watch::channel(false));
        tokio::spawn(async move {
            let (restraint, since) = match restrain(&context, guest, (freeze, timeout_s), must_pause).await {
                Ok(held) => held,
                Err(error) => return drop(publish.send(State::Refused(error.to_string()))),
            };
            publish.send_replace(State::Paused);
            let released = async { release.wait_for(|is_released| *is_released).await.is_ok() };
            let is_in_time = timeout(LIMIT, released).await == Ok(true);
            let (is_frozen, is_intact, paused_ms) = match restraint {
                Some(Held { is_frozen, end }) => (is_frozen, end.await, since.elapsed().as_millis()),
                None => (false, true, 0),
            };
            let has_lasted = is_in_time && is_intact;
            let result = if has_lasted || !must_pause && freeze != Freeze::Required {
                let consistency =
                    if has_lasted && is_frozen { Consistency::Frozen } else { Consistency::Crash };
                Ok(CaptureResult {
                    consistency: Some(consistency),
                    paused_ms: paused_ms as u64,
                    ..CaptureResult::default()
                })
            } else if is_in_time {
                Err("the VM continued or stopped before all its disks were captured; try again".into())
            } else {
                Err(format!(
                    "the VM's disks were not all captured within {} s, so the VM was allowed to continue; check its storage pools",
                    LIMIT.as_secs()
                ))
            };
            publish.send_replace(State::Ended(result));
        });
        Self { state, is_released }
    }

    /// Waits until the guest's writes are paused as far as that is necessary and possible.
    pub(super) async fn begun(mut self) -> Result<(), Error> {
        match self.state.wait_for(|state| !matches!(state, State::Beginning)).await.as_deref() {
            Ok(State::Refused(reason)) => Err(Error::Storage(reason.clone())),
            Ok(_) => Ok(()),
            Err(_) => Err(lost()),
        }
    }

    /// Drops this handle, and returns a future that waits until the guest has continued.
    pub(super) fn abandon(self) -> impl Future<Output = ()> + use<> {
        let mut state = self.state;
        async move { drop(state.wait_for(|state| matches!(state, State::Refused(_) | State::Ended(_))).await) }
    }

    /// Lets the guest continue, and returns its state during the write pause.
    pub(super) async fn release(mut self) -> Result<CaptureResult, Error> {
        self.is_released.send_replace(true);
        match self
            .state
            .wait_for(|state| matches!(state, State::Refused(_) | State::Ended(_)))
            .await
            .as_deref()
        {
            Ok(State::Ended(Ok(result))) => Ok(result.clone()),
            Ok(State::Ended(Err(reason)) | State::Refused(reason)) => Err(Error::Storage(reason.clone())),
            _ => Err(lost()),
        }
    }
}

/// A guest that is frozen or paused.
struct Held {
    is_frozen: bool,
    end: Release,
}

/// Freezes the guest if possible, and otherwise pauses it if necessary. Also returns the time at which that began.
async fn restrain(
    context: &TaskContext,
    guest: Instance,
    (freeze, timeout_s): (Freeze, u8),
    must_pause: bool,
) -> Result<(Option<Held>, Instant), Error> {
    let guests = context.guests()?;
    if freeze != Freeze::Never {
        let since = Instant::now();
        match guests.freeze(&context.disks, guest, timeout_s).await {
            Ok(end) => return Ok((Some(Held { is_frozen: true, end }), since)),
            Err(error) if freeze == Freeze::Required => {
                return Err(Error::Storage(format!("cannot freeze the guest's file systems: {error}")));
            }
            Err(error) => tracing::debug!(vm = %guest.vm, %error, "capturing a VM's disks without a freeze"),
        }
    }
    let since = Instant::now();
    let pause = if must_pause {
        Some(Held { is_frozen: false, end: guests.pause(&context.disks, guest).await? })
    } else {
        None
    };
    Ok((pause, since))
}

pub(super) fn lost() -> Error {
    Error::Storage("Corral was restarted on the VM's host while the disks were captured; try again".into())
}
