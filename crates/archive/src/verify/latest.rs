//! Checks that the latest state can be restored, reading only the objects that such a restore reads.

use zabra_proto::decode_txn;
use zabra_storage::RootOnly;
use zabra_types::{Epoch, Zxid};

use super::replay::{Replay, load};
use crate::base::Chunks;
use crate::error::{Error, Result};
use crate::log::Log;
use crate::reader::Archive;

/// How thoroughly a server has checked that its archive can be restored. Each method includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// The store returned a base snapshot and every later log piece, and they match their signed hashes. A
    /// server can do no more with encrypted data.
    Hashes,
    /// The snapshot and the transactions were also decoded, and the snapshot matches its checksums.
    Decoding,
    /// The data was also restored in memory, and matches the digest of each transaction.
    Replay,
}

impl Archive {
    /// Checks that `zxid` can be restored. The data is replayed only if the snapshot and the transactions have
    /// at most `replay_len_max` bytes, which bounds the memory.
    pub(crate) fn verify_latest(&self, timeline: Epoch, zxid: Zxid, replay_len_max: u64) -> Result<Method> {
        // A restore lists all timelines, so damage to an older one can make it fail.
        let timelines = self.timelines()?;
        let base = timelines.iter().find(|found| found.epoch == timeline).and_then(|it| it.base_for(zxid));
        let base = base.ok_or_else(|| {
            Error::Unavailable(format!("{} has no base snapshot from which to restore {zxid}", self.store))
        })?;
        let place = self.place(timeline);
        let (mut replay, mut len) = (Replay::new(self, [base].into_iter()), base.len);
        let mut method = if base.encrypted {
            Chunks::new(&place, base).try_for_each(|chunk| chunk.map(drop))?;
            Method::Hashes
        } else if len > replay_len_max {
            load(self, base, &mut RootOnly)?;
            Method::Decoding
        } else {
            replay.restart(base.zxid)?;
            Method::Replay
        };

        let log = Log::list(&place)?;
        let mut reached = base.zxid;
        for piece in log.pieces(log.seek_zxid(base.zxid)?) {
            let piece = piece?;
            let header = &piece.head.header;
            if header.last <= base.zxid {
                continue;
            }
            // No transaction has a zxid below 1.
            if header.after > reached.max(Zxid::ZERO) {
                return Err(Error::Gap { after: reached, resumes: header.after });
            }
            let mut entries = Vec::new();
            if header.encrypted {
                piece.check_body()?;
                method = Method::Hashes;
            } else {
                piece.read(&self.identities, |entry, _| entries.push(entry))?;
            }
            for entry in entries.iter().filter(|entry| entry.zxid > base.zxid) {
                len += entry.payload.len() as u64;
                if len > replay_len_max {
                    method = method.min(Method::Decoding);
                }
                if method == Method::Replay {
                    replay.apply(entry)?;
                } else if let Err(error) = decode_txn(&entry.payload) {
                    return Err(Error::damaged(format!("transaction {}", entry.zxid), error));
                }
            }
            reached = header.last;
            if reached >= zxid {
                break;
            }
        }
        if reached < zxid {
            return Err(Error::Gap { after: reached, resumes: zxid });
        }
        Ok(method)
    }
}
