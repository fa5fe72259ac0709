//! The live migration protocol between the agents of the source and destination hosts. The agents exchange
//! messages in turn through znodes.
//!
//! | Source host | Message | Destination host |
//! |---|---|---|
//! | sends the domain XML | `offer` | starts a copy that waits for the memory |
//! | sends the memory and pauses the VM | `ready`, `sent` | confirms that the transfer is complete |
//! | stops the VM, or resumes it if this message does not come | `arrived` | keeps the copy paused |

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use corral_libvirt::{Connection, Cookie, Offer};
use corral_model::{Destination, VmId, ZoneId, path};
use corral_store::Store;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::types::Work;
use crate::error::Error;
use crate::guest::{GuestSpec, HostSpecifics};
use crate::wiring::Wiring;
use crate::xml;

/// How long each host in a live migration waits for the other host to begin. The VM keeps running in the
/// meantime.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(120);

/// The timeout for sending the VM's memory.
const SEND_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// How long the source host of a live migration waits for the destination to confirm that it has received the
/// VM. The VM is paused in the meantime.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(20);

/// The interval at which a request to abort a live migration is repeated. libvirt may receive the first
/// request before the migration has begun.
const ABORT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The first QEMU version (9.0) that can migrate an emulated (non-KVM) VM without pausing it. Earlier
/// versions miss some of the guest's writes during the transfer, which would corrupt the guest's memory.
const LIVE_EMULATION_MIN_VERSION: u64 = 9_000_000;

#[derive(Serialize, Deserialize)]
struct OfferMessage {
    xml: String,
    cookie: Vec<u8>,
    belongings: HostSpecifics,
}

#[derive(Serialize, Deserialize)]
struct ReadyMessage {
    address: SocketAddr,
    cookie: Vec<u8>,
}

/// One host's side of a live migration.
pub(crate) struct Transfer {
    pub(crate) store: Store,
    pub(crate) zone: ZoneId,
    pub(crate) vm: VmId,
    pub(crate) to: Destination,
    /// A channel that closes when the agent cancels the live migration or exits.
    pub(crate) cancellation: watch::Receiver<()>,
}

impl Transfer {
    /// Live-migrates a VM to the destination host. On success, the destination has the VM, and the paused
    /// copy on this host has been stopped.
    pub(crate) async fn send(
        &self,
        libvirt: &Connection,
        belongings: HostSpecifics,
        kvm: bool,
    ) -> Result<(), Error> {
        let domain = &xml::domain_of(self.vm);
        let is_live = kvm || libvirt.version().await? >= LIVE_EMULATION_MIN_VERSION;
        let Offer { xml, cookie } =
            self.with_timeout_or_cancel(BEGIN_TIMEOUT, "libvirt", libvirt.begin_migration(domain)).await??;
        let ready: ReadyMessage = self
            .exchange("offer", &OfferMessage { xml, cookie: cookie.0, belongings }, "ready", BEGIN_TIMEOUT)
            .await?;
        let cookie = Cookie(ready.cookie);
        let mut sending = pin!(libvirt.perform_migration(domain, ready.address, &cookie, is_live));
        let arrived =
            match self.with_timeout_or_cancel(SEND_TIMEOUT, "the VM's memory to be sent", &mut sending).await
            {
                Ok(sent) => self.exchange("sent", &sent?.0, "arrived", ARRIVAL_TIMEOUT).await.map(Cookie),
                Err(error) => loop {
                    // QEMU is hung. Closing the connection leaves the cleanup to libvirt, as when the agent is
                    // killed.
                    if let Err(corral_libvirt::Error::Timeout(_)) = libvirt.abort_migration(domain).await {
                        return Err(error);
                    }
                    match timeout(ABORT_RETRY_INTERVAL, &mut sending).await {
                        Ok(Ok(_)) => break Err(error),
                        Ok(Err(_)) => return Err(error),
                        Err(_) => {}
                    }
                },
            };
        libvirt.confirm_migration(domain, arrived.as_ref().ok()).await?;
        arrived.map(drop)
    }

    /// Receives a live-migrating VM, listening for its memory on `address`. The VM stays paused. Its
    /// anti-spoofing network filter is removed unless `is_filtered` is set. The taps of its NICs are attached
    /// before the memory is sent, so that only forwarding and filter tables need to change when this host
    /// takes over the VM. `register` fences its Ceph disks at that time too, while the source still runs.
    pub(crate) async fn receive(
        &self,
        libvirt: &Connection,
        own: &HostSpecifics,
        address: SocketAddr,
        is_filtered: bool,
        (guest, wiring): (&GuestSpec, &Wiring),
        register: Work,
    ) -> Result<(), Error> {
        let offered: OfferMessage = self.await_message("offer", BEGIN_TIMEOUT).await?;
        let xml = xml::for_destination(&offered.xml, &offered.belongings, own, is_filtered, guest)?;
        let cookie =
            libvirt.prepare_migration(&Offer { xml, cookie: Cookie(offered.cookie) }, address).await?;
        self.with_timeout_or_cancel(BEGIN_TIMEOUT, "Ceph", register).await??;
        wiring.connect_nics(&guest.nics).await;
        let sent =
            self.exchange("ready", &ReadyMessage { address, cookie: cookie.0 }, "sent", SEND_TIMEOUT).await?;
        let finished = libvirt.finish_migration(&xml::name(self.vm), &Cookie(sent)).await?;
        self.post_final_message(&finished.0).await
    }

    /// Like [`send`](Self::send), for a simulated VM that has no memory.
    pub(crate) async fn send_simulated(&self) -> Result<(), Error> {
        self.exchange("offer", &(), "arrived", BEGIN_TIMEOUT).await
    }

    /// Like [`receive`](Self::receive), for a simulated VM that has no memory.
    pub(crate) async fn receive_simulated(&self) -> Result<(), Error> {
        self.await_message::<()>("offer", BEGIN_TIMEOUT).await?;
        self.post_final_message(&()).await
    }

    /// Sends the migration message named `step` to the other host through the ensemble, and waits up to
    /// `limit` for the reply named `next`.
    async fn exchange<T: DeserializeOwned>(
        &self,
        step: &str,
        message: &impl Serialize,
        next: &str,
        limit: Duration,
    ) -> Result<T, Error> {
        let answer = async {
            self.post_message(step, message).await?;
            self.await_message(next, limit).await
        };
        let answer = answer.await;
        if answer.is_err() {
            self.store.withdraw(self.path(step));
        }
        answer
    }

    /// Sends the final `arrived` message of a live migration to the source host. The message has no reply, so
    /// its znode is deleted later, once the source host can no longer be waiting for it.
    async fn post_final_message(&self, message: &impl Serialize) -> Result<(), Error> {
        let (store, path) = (self.store.clone(), self.path("arrived"));
        tokio::spawn(async move {
            sleep(BEGIN_TIMEOUT).await;
            store.withdraw(path);
        });
        // Even if the write returns an error, the source host may have read the message and stopped its VM.
        // The received copy must therefore be kept until the controller decides.
        if let Err(error) = self.post_message("arrived", message).await {
            tracing::warn!(vm = %self.vm, %error, "failed to notify the source host that a migrated VM has arrived");
        }
        Ok(())
    }

    async fn post_message(&self, step: &str, message: &impl Serialize) -> Result<(), Error> {
        let letter = serde_json::to_vec(message).expect("migration messages should serialize to JSON");
        Ok(self
            .with_timeout_or_cancel(
                ARRIVAL_TIMEOUT,
                "the ensemble",
                self.store.post(&self.path(step), &letter),
            )
            .await??)
    }

    async fn await_message<T: DeserializeOwned>(&self, step: &str, limit: Duration) -> Result<T, Error> {
        let what = format!("the other host's \"{step}\" message");
        let letter =
            self.with_timeout_or_cancel(limit, &what, self.store.collect(&self.path(step))).await??;
        serde_json::from_slice(&letter).map_err(|error| {
            Error::Migration(format!(
                "cannot decode a message from the other host: {error}. Run the same version of Corral on both hosts"
            ))
        })
    }

    async fn with_timeout_or_cancel<T>(
        &self,
        limit: Duration,
        what: &str,
        work: impl Future<Output = T>,
    ) -> Result<T, Error> {
        let mut wanted = self.cancellation.clone();
        tokio::select! {
            biased;
            _ = wanted.changed() => Err(Error::Migration("the transfer of the VM between hosts was aborted".into())),
            done = timeout(limit, work) => {
                done.map_err(|_| Error::Migration(format!("timed out after {} s waiting for {what}", limit.as_secs())))
            }
        }
    }

    fn path(&self, step: &str) -> String {
        path::migration_message(self.zone, self.vm, self.to, step)
    }
}
