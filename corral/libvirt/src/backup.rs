//! Backups, which copy the disks of a running domain as they were at one moment.

use crate::domain::encode_domain;
use crate::statistics::unsigned;
use crate::xdr::{Decoder, Encoder};
use crate::{Connection, Domain, Error, procedure_ids};

/// libvirt's `VIR_DOMAIN_BACKUP_BEGIN_REUSE_EXTERNAL` flag.
const REUSE_EXTERNAL: u32 = 1;
/// libvirt's `VIR_DOMAIN_JOB_STATS_COMPLETED` and `_KEEP_COMPLETED` flags.
const LAST_JOB: u32 = 1 | 2;
/// libvirt's `VIR_DOMAIN_JOB_OPERATION_BACKUP`.
const OPERATION_BACKUP: i32 = 9;

/// The state of a domain's latest backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backup {
    /// The backup is in progress.
    Running {
        /// The number of bytes that have been copied.
        done: u64,
        /// The number of bytes to copy.
        total: u64,
    },
    /// The backup is complete.
    Completed {
        /// The number of bytes that have been copied.
        total: u64,
    },
    /// The backup failed or was aborted, for the given reason.
    Failed(String),
}

impl Connection {
    /// Begins the backup that the `<domainbackup>` element `xml` describes. The target files must exist. A domain
    /// runs one backup or migration at a time. The `<domaincheckpoint>` element `checkpoint` is created at the same
    /// moment. This call has no timeout.
    ///
    /// # Errors
    /// Fails if a target cannot be opened, the daemon rejects the call, or the connection breaks.
    pub async fn begin_backup(
        &self,
        domain: &Domain,
        xml: &str,
        checkpoint: Option<&str>,
    ) -> Result<(), Error> {
        let arguments = encode_domain(domain).string(xml).uint(checkpoint.is_some().into());
        let arguments = checkpoint.into_iter().fold(arguments, Encoder::string).uint(REUSE_EXTERNAL);
        self.call_without_timeout(procedure_ids::DOMAIN_BACKUP_BEGIN, arguments).await.map(drop)
    }

    /// Returns the state of a domain's current or last job, or `None` if that job is not a backup.
    ///
    /// # Errors
    /// Fails if the domain no longer exists, the daemon rejects a call, or the connection breaks.
    pub async fn backup(&self, domain: &Domain) -> Result<Option<Backup>, Error> {
        let stats = |flags| self.call(procedure_ids::DOMAIN_GET_JOB_STATS, encode_domain(domain).uint(flags));
        match decode_backup(&stats(0).await?)? {
            None => decode_backup(&stats(LAST_JOB).await?),
            running => Ok(running),
        }
    }
}

/// Decodes a job's `virDomainJobType` and its typed parameters.
fn decode_backup(answer: &[u8]) -> Result<Option<Backup>, Error> {
    let mut answer = Decoder::new(answer);
    let kind = answer.int()?;
    let (mut is_backup, mut done, mut total, mut message) = (false, 0, 0, None);
    answer.list(|from| {
        let name = from.string()?;
        let mut value = *from;
        let (number, _type) = (unsigned(from)?, value.int()?);
        match name.as_str() {
            "operation" => is_backup = value.int()? == OPERATION_BACKUP,
            "disk_processed" => done = number.unwrap_or(0),
            "disk_total" => total = number.unwrap_or(0),
            "errmsg" => message = Some(value.string()?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(is_backup.then(|| match kind {
        1 | 2 => Backup::Running { done, total },
        3 => Backup::Completed { total },
        _ => Backup::Failed(message.unwrap_or_else(|| "the backup was aborted".into())),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(kind: i32, operation: i32) -> Vec<u8> {
        let job = Encoder::default().int(kind).uint(4).string("operation").int(1).int(operation);
        let job = job.string("disk_total").int(4).hyper(8).string("disk_processed").int(4).hyper(2);
        job.string("errmsg").int(7).string("No space left on device").into_bytes()
    }

    #[test]
    fn job_statistics_give_the_state_of_a_backup_and_ignore_other_jobs() {
        let state = |kind, operation| decode_backup(&job(kind, operation)).unwrap();
        assert_eq!(state(2, OPERATION_BACKUP), Some(Backup::Running { done: 2, total: 8 }));
        assert_eq!(state(3, OPERATION_BACKUP), Some(Backup::Completed { total: 8 }));
        assert_eq!(state(4, OPERATION_BACKUP), Some(Backup::Failed("No space left on device".into())));
        assert_eq!(state(3, 5), None, "a completed migration is not a backup");
        let bytes = job(2, OPERATION_BACKUP);
        for end in 0..bytes.len() {
            assert!(decode_backup(&bytes[..end]).is_err(), "{end}");
        }
    }
}
