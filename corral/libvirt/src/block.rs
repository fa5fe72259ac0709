//! Procedures that grow and copy the disks of a running domain. A disk is named by its target, such as `vda`.

use crate::domain::encode_domain;
use crate::xdr::Decoder;
use crate::{Connection, Domain, Error, procedure_ids};

/// libvirt's `VIR_DOMAIN_BLOCK_RESIZE_BYTES` flag. Without it, sizes are in KiB.
const RESIZE_BYTES: u32 = 1;
/// libvirt's `VIR_DOMAIN_BLOCK_COPY_SHALLOW` flag.
const COPY_SHALLOW: u32 = 1;
/// libvirt's `VIR_DOMAIN_BLOCK_COPY_` flags `REUSE_EXT`, `TRANSIENT_JOB` and `SYNCHRONOUS_WRITES`.
const COPY_FLAGS: u32 = 2 | 4 | 8;
/// libvirt's `VIR_DOMAIN_BLOCK_JOB_ABORT_PIVOT` flag.
const PIVOT: u32 = 2;

/// The progress of a disk copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockJob {
    /// The amount of work that is done, in an arbitrary unit.
    pub done: u64,
    /// The total amount of work. It grows when the guest writes.
    pub total: u64,
}

impl BlockJob {
    /// Returns whether the copy is complete and receives every new write. libvirt keeps `done` below `total`
    /// until then.
    pub const fn is_ready(self) -> bool {
        self.total > 0 && self.done == self.total
    }
}

impl Connection {
    /// Returns a disk's size in bytes, as the guest sees it.
    ///
    /// # Errors
    /// Fails if the domain or disk does not exist, the daemon rejects the call, or the connection breaks.
    pub async fn block_capacity(&self, domain: &Domain, disk: &str) -> Result<u64, Error> {
        let arguments = encode_domain(domain).string(disk).uint(0);
        let answer = self.call(procedure_ids::DOMAIN_GET_BLOCK_INFO, arguments).await?;
        let mut answer = Decoder::new(&answer);
        let _allocation = answer.hyper()?;
        answer.hyper()
    }

    /// Grows a disk to `bytes` and notifies the guest. Does nothing if the disk is at least that large, because
    /// libvirt would shrink it.
    ///
    /// # Errors
    /// Fails if the disk cannot grow, the daemon rejects a call, or the connection breaks.
    pub async fn grow_block(&self, domain: &Domain, disk: &str, bytes: u64) -> Result<(), Error> {
        if self.block_capacity(domain, disk).await? >= bytes {
            return Ok(());
        }
        let arguments = encode_domain(domain).string(disk).hyper(bytes).uint(RESIZE_BYTES);
        self.call_without_timeout(procedure_ids::DOMAIN_BLOCK_RESIZE, arguments).await.map(drop)
    }

    /// Begins to mirror a disk to the `<disk>` element `destination`, which must exist and have exactly the same
    /// size. If `is_shallow` is set, the data of backing files is not copied. This call has no timeout.
    ///
    /// # Errors
    /// Fails if the destination cannot be opened, the daemon rejects the call, or the connection breaks.
    pub async fn begin_block_copy(
        &self,
        domain: &Domain,
        disk: &str,
        destination: &str,
        is_shallow: bool,
    ) -> Result<(), Error> {
        let flags = if is_shallow { COPY_FLAGS | COPY_SHALLOW } else { COPY_FLAGS };
        // The list of typed parameters is empty.
        let arguments = encode_domain(domain).string(disk).string(destination).uint(0).uint(flags);
        self.call_without_timeout(procedure_ids::DOMAIN_BLOCK_COPY, arguments).await.map(drop)
    }

    /// Returns the progress of a disk's copy, or `None` if there is no copy. A copy that fails disappears.
    ///
    /// # Errors
    /// Fails if the domain or disk does not exist, the daemon rejects the call, or the connection breaks.
    pub async fn block_job(&self, domain: &Domain, disk: &str) -> Result<Option<BlockJob>, Error> {
        let arguments = encode_domain(domain).string(disk).uint(0);
        let answer = self.call(procedure_ids::DOMAIN_GET_BLOCK_JOB_INFO, arguments).await?;
        let mut answer = Decoder::new(&answer);
        let (is_found, _kind, _bandwidth) = (answer.int()? != 0, answer.int()?, answer.hyper()?);
        let job = BlockJob { done: answer.hyper()?, total: answer.hyper()? };
        Ok(is_found.then_some(job))
    }

    /// Ends a disk's copy. The domain keeps using the original. This call has no timeout.
    ///
    /// # Errors
    /// Fails if the disk has no copy, the daemon rejects the call, or the connection breaks.
    pub async fn cancel_block_job(&self, domain: &Domain, disk: &str) -> Result<(), Error> {
        self.end_block_job(domain, disk, 0).await
    }

    /// Ends a disk's copy, and switches the domain to the copy. This call has no timeout.
    ///
    /// # Errors
    /// Fails if the copy is not ready, the daemon rejects the call, or the connection breaks.
    pub async fn pivot_block_job(&self, domain: &Domain, disk: &str) -> Result<(), Error> {
        self.end_block_job(domain, disk, PIVOT).await
    }

    async fn end_block_job(&self, domain: &Domain, disk: &str, flags: u32) -> Result<(), Error> {
        let arguments = encode_domain(domain).string(disk).uint(flags);
        self.call_without_timeout(procedure_ids::DOMAIN_BLOCK_JOB_ABORT, arguments).await.map(drop)
    }
}
