//! Version-checked writes whose outcome the client can determine even if the server's reply is lost.

use bytes::Bytes;
use zabra_client::{Client, Error, Outcome};
use zabra_types::Stat;

use super::retry::{Backoff, EXPIRIES_MAX, retry_across_sessions};

/// Sets a node's data if the node still has this version. Returns `None` if the version differs or the node
/// does not exist.
///
/// If the reply is lost, the znode is read again. The write was not applied if the version is unchanged, or
/// if it has increased by one and the data differs. Any other state could be the result of either this write
/// or another client's.
///
/// # Errors
/// Returns an error with an [unknown](Outcome::Unknown) outcome if the outcome cannot be determined.
pub(crate) async fn set_if(
    client: &Client,
    path: &str,
    version: i32,
    data: &Bytes,
) -> Result<Option<Stat>, Error> {
    let mut backoff = Backoff::default();
    let mut expiries = 0;
    loop {
        let error = match client.set(path, data.clone()).version(version).await {
            Ok(stat) => return Ok(Some(stat)),
            Err(error) if error.is_bad_version() || error.is_no_node() => return Ok(None),
            Err(error) => error,
        };
        match error {
            Error::SessionExpired { .. } if expiries < EXPIRIES_MAX => expiries += 1,
            _ if error.is_passing() => {}
            _ => return Err(error),
        }
        backoff.pause().await;
        if error.outcome() == Outcome::DidNotHappen {
            continue;
        }
        // Sync first, because the current server may be behind the one that handled the write.
        if retry_across_sessions(|| client.sync(path)).await.is_err() {
            return Err(error);
        }
        match retry_across_sessions(|| client.get(path)).await {
            Ok((_, stat)) if stat.version == version => {}
            Ok((found, stat)) if stat.version == version.wrapping_add(1) && found != *data => {
                return Ok(None);
            }
            _ => return Err(error),
        }
    }
}
