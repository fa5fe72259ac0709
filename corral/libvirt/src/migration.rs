//! Live migration in libvirt's five phases, which alternate between two daemons: begin, prepare, perform, finish, confirm.
//!
//! The daemons never talk to each other. The caller relays each daemon's result to the other, and only the
//! memory is transferred directly.

use std::net::SocketAddr;

use crate::domain::{decode_domain, encode_domain};
use crate::procedure_ids;
use crate::xdr::{Decoder, Encoder};
use crate::{Connection, Domain, Error};

/// The libvirt migration flags `VIR_MIGRATE_LIVE`, `_PAUSED`, `_ABORT_ON_ERROR` and `_AUTO_CONVERGE`. With
/// them, the VM keeps running during the transfer, is slowed down if it changes memory faster than it can be
/// sent, and arrives paused.
const FLAGS: u32 = LIVE | 1 << 5 | 1 << 12 | 1 << 13;

/// libvirt's `VIR_MIGRATE_LIVE` flag, which keeps the domain running while its memory is transferred.
const LIVE: u32 = 1;

/// The libvirt migration flag `VIR_MIGRATE_NON_SHARED_DISK`, which copies disks in full.
/// `_NON_SHARED_SYNCHRONOUS_WRITES` is left out, because QEMU can crash if such a copy fails while the guest writes.
const COPY_DISKS: u32 = 1 << 6;

/// libvirt's `VIR_TYPED_PARAM_STRING` type tag, which marks a typed parameter as a string.
const STRING: i32 = 7;

/// Opaque libvirt data that the source and destination daemons exchange between the phases of a live
/// migration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cookie(pub Vec<u8>);

/// The result of the first ("begin") phase of a live migration, which the source host sends to the
/// destination host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The domain XML. Its file paths may be replaced with those of the destination.
    pub xml: String,
    /// Opaque data from the source daemon, which the destination daemon needs to prepare for the migration.
    pub cookie: Cookie,
}

/// The disks that a live migration copies. The destination's files must exist and have the same sizes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopiedDisks {
    /// The device names of the disks, such as `vda`.
    pub devices: Vec<String>,
    /// On the destination, the address on which the hypervisor listens for the data. On the source, the address
    /// to which the hypervisor sends the data.
    pub address: SocketAddr,
}

impl Connection {
    /// Begins a live migration on the source host, and returns the domain description that the destination
    /// needs. The domain is not changed yet. The dirty bitmaps of copied disks stay behind.
    ///
    /// # Errors
    /// Fails if the domain cannot migrate or the connection breaks.
    pub async fn begin_migration(
        &self,
        domain: &Domain,
        disks: Option<&CopiedDisks>,
    ) -> Result<Offer, Error> {
        let arguments = with_disks(encode_domain(domain), &[], disks).uint(flags(disks));
        let answer = self.call(procedure_ids::MIGRATE_BEGIN, arguments).await?;
        let mut answer = Decoder::new(&answer);
        Ok(Offer { cookie: without_bitmaps(read_cookie(&mut answer)?), xml: answer.string()? })
    }

    /// Prepares the destination host for a live migration by starting a domain that listens for the VM's
    /// memory at `address`. The daemon destroys that domain if this connection closes before
    /// [`finish_migration`](Self::finish_migration) is called.
    ///
    /// # Errors
    /// Fails if the domain cannot be started or the connection breaks.
    pub async fn prepare_migration(
        &self,
        offer: &Offer,
        address: SocketAddr,
        disks: Option<&CopiedDisks>,
    ) -> Result<Cookie, Error> {
        let (uri, ip) = (format!("tcp://{address}"), address.ip().to_string());
        let arguments = with_disks(
            Encoder::default(),
            &[("destination_xml", &offer.xml), ("migrate_uri", &uri), ("listen_address", &ip)],
            disks,
        );
        let answer = self
            .call(procedure_ids::MIGRATE_PREPARE, arguments.opaque(&offer.cookie.0).uint(flags(disks)))
            .await?;
        read_cookie(&mut Decoder::new(&answer))
    }

    /// Sends a domain's memory from the source host to `address`. The domain is left paused. It keeps running
    /// during the transfer only if `is_live` is set.
    ///
    /// # Errors
    /// Fails if the transfer fails, in which case the domain keeps running, or if the connection breaks.
    pub async fn perform_migration(
        &self,
        domain: &Domain,
        address: SocketAddr,
        cookie: &Cookie,
        is_live: bool,
        disks: Option<&CopiedDisks>,
    ) -> Result<Cookie, Error> {
        let flags = if is_live { flags(disks) } else { flags(disks) & !LIVE };
        // The optional URI of the destination daemon is absent (0).
        let arguments =
            with_disks(encode_domain(domain).uint(0), &[("migrate_uri", &format!("tcp://{address}"))], disks);
        let answer = self
            .call_without_timeout(procedure_ids::MIGRATE_PERFORM, arguments.opaque(&cookie.0).uint(flags))
            .await?;
        read_cookie(&mut Decoder::new(&answer))
    }

    /// Aborts a domain's backup, or its transfer on the source host, and returns once the hypervisor has been told to.
    /// Aborting a transfer makes [`perform_migration`](Self::perform_migration) fail.
    ///
    /// # Errors
    /// Fails if no job is in progress or the connection breaks.
    pub async fn abort_job(&self, domain: &Domain) -> Result<(), Error> {
        self.call(procedure_ids::DOMAIN_ABORT_JOB, encode_domain(domain)).await.map(drop)
    }

    /// Waits on the destination host of a migration until the domain `name` has received all its memory. The
    /// domain stays paused.
    ///
    /// # Errors
    /// Fails if the transfer was incomplete or the connection breaks.
    pub async fn finish_migration(&self, name: &str, cookie: &Cookie) -> Result<Cookie, Error> {
        let arguments = with_parameters(Encoder::default(), &[("destination_name", name)]);
        let answer =
            self.call(procedure_ids::MIGRATE_FINISH, arguments.opaque(&cookie.0).uint(FLAGS).int(0)).await?;
        let mut answer = Decoder::new(&answer);
        decode_domain(&mut answer)?;
        read_cookie(&mut answer)
    }

    /// Ends a migration on the source host. After a successful migration, pass the destination's cookie as
    /// `finished`, and the source domain is destroyed (without a timeout). Pass `None` to resume the source
    /// domain instead.
    ///
    /// # Errors
    /// Fails if the domain is not waiting for confirmation or the connection breaks.
    pub async fn confirm_migration(&self, domain: &Domain, finished: Option<&Cookie>) -> Result<(), Error> {
        let arguments =
            with_parameters(encode_domain(domain), &[]).opaque(finished.map_or(&[], |cookie| &cookie.0));
        let arguments = arguments.uint(FLAGS).int(finished.is_none().into());
        match finished {
            // Wait without a timeout. After a timeout, libvirt would still destroy the source domain, while
            // the caller would assume failure and discard the only other copy.
            Some(_) => self.call_without_timeout(procedure_ids::MIGRATE_CONFIRM, arguments).await.map(drop),
            None => self.call(procedure_ids::MIGRATE_CONFIRM, arguments).await.map(drop),
        }
    }
}

fn flags(disks: Option<&CopiedDisks>) -> u32 {
    FLAGS | disks.map_or(0, |_| COPY_DISKS)
}

/// Appends `parameters`, followed by the parameters that describe `disks`.
fn with_disks(arguments: Encoder, parameters: &[(&str, &str)], disks: Option<&CopiedDisks>) -> Encoder {
    let Some(disks) = disks else { return with_parameters(arguments, parameters) };
    let uri = format!("tcp://{}", disks.address);
    let mut all = parameters.to_vec();
    all.push(("disks_uri", &uri));
    all.extend(disks.devices.iter().map(|device| ("migrate_disks", device.as_str())));
    with_parameters(arguments, &all)
}

/// Appends a list of named string parameters.
fn with_parameters(arguments: Encoder, parameters: &[(&str, &str)]) -> Encoder {
    let counted = arguments.uint(parameters.len() as u32);
    parameters.iter().fold(counted, |all, (name, value)| all.string(name).int(STRING).string(value))
}

fn read_cookie(from: &mut Decoder<'_>) -> Result<Cookie, Error> {
    Ok(Cookie(from.opaque()?.to_vec()))
}

/// Removes the source's offer to migrate dirty bitmaps, as if its libvirt were too old to make one. libvirt has no flag
/// for that, and the destination would get bitmaps that no call lists, because they have no checkpoints.
fn without_bitmaps(Cookie(mut bytes): Cookie) -> Cookie {
    const END: &[u8] = b"</blockDirtyBitmaps>";
    let find = |tag: &[u8]| bytes.windows(tag.len()).position(|window| window == tag);
    if let Some((start, end)) = find(b"<blockDirtyBitmaps>").zip(find(END)).filter(|(start, end)| start < end)
    {
        bytes.drain(start..end + END.len());
    }
    Cookie(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offer_of_bitmaps_is_removed_from_a_cookie() {
        let cookie = |inner: &str| Cookie(format!("<qemu-migration><nbd/>{inner}</qemu-migration>\0").into());
        let offer = "<blockDirtyBitmaps><disk target='vda'><bitmap name='a'/></disk></blockDirtyBitmaps>";
        assert_eq!(without_bitmaps(cookie(offer)), cookie(""));
        for other in ["", "<blockDirtyBitmaps>", "</blockDirtyBitmaps><blockDirtyBitmaps>"] {
            assert_eq!(without_bitmaps(cookie(other)), cookie(other));
        }
    }
}
