//! Gathers the facts about the ensemble and this host. The members are only sent `srvr` and `mntr`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::UnboundedSender;
use tokio::task::JoinSet;
use tokio::time::sleep;
use zabra_cli::exit::{Code, Failure};
use zabra_client::Dial;
use zabra_config::Config;
use zabra_probe::{SrvrFields, parse_srvr, query_srvr_all, send_four_letter_word};
use zabra_types::Zxid;

use super::monitor::Answer;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The file system type that `statfs` reports for tmpfs.
const TMPFS_MAGIC: i128 = 0x0102_1994;

/// The members' client ports.
pub(super) struct Members {
    pub(super) dial: Arc<dyn Dial>,
    pub(super) addresses: Vec<String>,
}

/// The facts that a plan is based on.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    /// The address and the version string of each member that serves clients.
    pub(super) versions: Vec<(String, String)>,
    /// The number of voters among them.
    pub(super) voters_serving: usize,
    pub(super) znodes: u64,
    /// The total length of the paths and data, if a member allows `mntr`.
    pub(super) data_len: Option<u64>,
    /// The length of the local member's newest snapshot, unless it is compressed.
    pub(super) snapshot_len: Option<u64>,
    pub(super) memory_available: Option<u64>,
    /// The directory in which the scratch directory is created.
    pub(super) scratch_parent: PathBuf,
    pub(super) disk_free: u64,
    pub(super) is_disk_in_memory: bool,
    /// Whether a local member writes its transaction log to the same file system.
    pub(super) shares_log_disk: bool,
}

/// Gathers the facts. `member` is a member's configuration, whose directories may exist on this host.
pub(super) async fn gather(
    member: &Config,
    members: &Members,
    scratch_parent: &Path,
) -> Result<Facts, Failure> {
    let storage = &member.storage;
    let is_inside = |dir: &&PathBuf| dir.canonicalize().is_ok_and(|dir| scratch_parent.starts_with(dir));
    if let Some(dir) = [&storage.data_dir, &storage.data_log_dir].into_iter().find(is_inside) {
        let text = format!(
            "the scratch directory would be in the member's data directory {}; name another place with --scratch",
            dir.display()
        );
        return Err(Failure::new(Code::Invocation, text));
    }
    let space = zabra_storage::space(scratch_parent).map_err(|error| {
        Failure::new(
            Code::Invocation,
            format!("cannot read the free space of {}: {error}", scratch_parent.display()),
        )
    })?;
    let serving = members.serving().await?;
    let device = |dir: &Path| fs::metadata(dir).map(|found| found.dev()).ok();
    Ok(Facts {
        versions: serving.iter().map(|(address, srvr)| (address.clone(), srvr.version.clone())).collect(),
        voters_serving: serving.iter().filter(|(_, srvr)| srvr.mode != "observer").count(),
        znodes: serving.iter().filter_map(|(_, srvr)| srvr.nodes.parse().ok()).max().unwrap_or(0),
        data_len: members.data_len(&serving).await,
        snapshot_len: newest_snapshot_len(&storage.data_dir),
        memory_available: memory_available(),
        scratch_parent: scratch_parent.to_owned(),
        disk_free: space.free,
        is_disk_in_memory: rustix::fs::statfs(scratch_parent)
            .is_ok_and(|found| i128::from(found.f_type) == TMPFS_MAGIC),
        shares_log_disk: device(&storage.data_log_dir).is_some_and(|own| Some(own) == device(scratch_parent)),
    })
}

/// Returns the memory that this process can still take, within the limits of the machine and of its cgroup.
pub(super) fn memory_available() -> Option<u64> {
    zabra_system::process::memory().free.into_iter().chain(zabra_system::cgroup::memory_available()).min()
}

fn newest_snapshot_len(data_dir: &Path) -> Option<u64> {
    let entries = fs::read_dir(data_dir.join(zabra_storage::VERSION_DIR)).ok()?.flatten();
    let mut snapshots: Vec<_> = entries
        .filter_map(|entry| {
            let zxid =
                u64::from_str_radix(entry.file_name().to_str()?.strip_prefix("snapshot.")?, 16).ok()?;
            Some((zxid, entry.metadata().ok()?.len()))
        })
        .collect();
    snapshots.sort_unstable();
    // The newest file may still be growing.
    snapshots.iter().rev().take(2).map(|(_, len)| *len).max()
}

impl Members {
    /// Returns the members that serve clients, with the leader last.
    async fn serving(&self) -> Result<Vec<(String, SrvrFields)>, Failure> {
        let answers: Vec<_> =
            self.addresses.iter().zip(query_srvr_all(&self.dial, &self.addresses).await).collect();
        let mut serving: Vec<_> = answers
            .iter()
            .filter(|(_, answer)| answer.is_member())
            .filter_map(|(address, answer)| Some(((*address).clone(), answer.srvr_fields()?.clone())))
            .collect();
        serving.sort_by_key(|(_, srvr)| srvr.mode == "leader");
        if serving.is_empty() {
            let mut text = "no member answers `srvr` as a leader, follower or observer. The shadow needs that to measure its lag. \
                Check the ensemble, or name its client addresses with --members."
                .to_owned();
            for (address, answer) in &answers {
                text.push_str(&format!("\n  {address}: {answer}"));
            }
            return Err(Failure::new(Code::Incomplete, text));
        }
        Ok(serving)
    }

    async fn data_len(&self, serving: &[(String, SrvrFields)]) -> Option<u64> {
        // Before 3.6, this walks the whole tree, so only one member is asked.
        let text = send_four_letter_word(&*self.dial, &serving.first()?.0, "mntr").await.ok()?;
        let len = text.lines().find_map(|line| line.strip_prefix("zk_approximate_data_size"))?;
        len.trim().parse().ok()
    }

    /// Sends the leader's last zxid every second. It does not come through the leader's queue, so it shows how long
    /// that queue is, even if the clocks differ. Any other member may lag too, so without the leader all are asked.
    pub(super) async fn poll(self, answers: UnboundedSender<(Instant, Answer)>) {
        let mut leader = None;
        while !answers.is_closed() {
            let mut queries = JoinSet::new();
            for address in leader.take().map_or_else(|| self.addresses.clone(), |address| vec![address]) {
                let dial = Arc::clone(&self.dial);
                queries
                    .spawn(async move { (send_four_letter_word(&*dial, &address, "srvr").await, address) });
            }
            while let Some(Ok((text, address))) = queries.join_next().await {
                let Some((answer, is_leader)) = text.ok().as_deref().and_then(parse_answer) else { continue };
                let _ = answers.send((Instant::now(), answer));
                if is_leader {
                    leader = Some(address);
                    break;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Parses a serving member's response to `srvr`. Also returns whether that member is the leader.
pub(super) fn parse_answer(text: &str) -> Option<(Answer, bool)> {
    let parsed = parse_srvr(text);
    let srvr = parsed.srvr_fields().filter(|_| parsed.is_member())?;
    let zxid = i64::from_str_radix(srvr.zxid.strip_prefix("0x")?, 16).ok().filter(|raw| *raw >= 0)?;
    let sizes = text.lines().find_map(|line| line.strip_prefix("Proposal sizes last/min/max: "));
    let proposal_len = sizes.and_then(|sizes| sizes.split('/').next()?.parse().ok());
    Some((Answer { zxid: Zxid::from_raw(zxid), proposal_len }, srvr.mode == "leader"))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    async fn member(srvr: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read_exact(&mut [0; 4]).await;
                let _ = stream.write_all(srvr.as_bytes()).await;
            }
        });
        address
    }

    #[tokio::test]
    async fn lag_is_measured_against_the_leader() {
        let addresses = vec![
            member("Zxid: 0x5\nMode: follower\n").await,
            member("Zxid: 0x9\nMode: leader\nProposal sizes last/min/max: 70/48/900\n").await,
        ];
        let (sender, mut answers) = tokio::sync::mpsc::unbounded_channel();
        tokio::spawn(Members { dial: Arc::new(zabra_client::Tcp), addresses }.poll(sender));
        let leaders = Answer { zxid: Zxid::from_raw(9), proposal_len: Some(70) };
        if answers.recv().await.unwrap().1 != leaders {
            assert_eq!(answers.recv().await.unwrap().1, leaders);
        }
        assert_eq!(answers.recv().await.unwrap().1, leaders);
    }

    #[test]
    fn answer_with_a_negative_zxid_is_ignored() {
        assert!(parse_answer("Zxid: 0x5\nMode: leader\n").is_some());
        assert_eq!(parse_answer("Zxid: 0x-5\nMode: leader\n"), None);
    }
}
