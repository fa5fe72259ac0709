//! A host's agent and a storage host whose daemon hangs or is reset.

use std::process::Stdio;
use std::time::Duration;

use corral_model::{HostPlan, HostStoragePlan, PoolProbe};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{sleep, timeout};

use super::*;

/// The variable that is set inside a test's own network namespace.
const ISOLATED: &str = "CORRAL_TEST_ISOLATED";

/// Asks `host` to probe `pool`, as it does while one of its VMs has a disk there.
async fn watch(rig: &Rig, host: &Site, pool: &Site) {
    let storage = HostStoragePlan {
        paths: pool.settings.location.pool().into_iter().collect(),
        ..HostStoragePlan::default()
    };
    let [plan, _] = host.paths();
    rig.store
        .commit(&Transaction::default().overwrite(plan, &HostPlan { storage, ..HostPlan::default() }))
        .await
        .unwrap();
}

fn signal_daemon(pool: &Site, signal: &str) {
    let pid = std::fs::read_to_string(pool.data().join("exports.pid")).unwrap();
    zabra_testkit::signal(pid.trim().parse().unwrap(), signal).unwrap();
}

#[tokio::test]
#[ignore = "needs qemu-storage-daemon"]
async fn host_reports_a_storage_daemon_that_does_not_answer() {
    let rig = Rig::start().await;
    let (host, pool) = (rig.host().started().await, rig.pool().started().await);
    let probe = async || {
        let records = rig.store.read(host.paths()).await.unwrap();
        records.hosts.statuses().find_map(|(_, report)| report.storage.pools.values().next().cloned())
    };
    let is_up = |probe: &PoolProbe| matches!(probe, PoolProbe::Up { .. });
    watch(&rig, &host, &pool).await;
    eventually("a working path", async || probe().await.filter(is_up)).await;
    signal_daemon(&pool, "STOP");
    eventually("a broken path", async || probe().await.filter(|it| !is_up(it))).await;
    signal_daemon(&pool, "CONT");
    eventually("the recovery", async || probe().await.filter(is_up)).await;
}

#[tokio::test]
#[ignore = "needs root, ip, qemu-io and qemu-storage-daemon"]
async fn request_that_a_reset_storage_host_has_lost_fails_instead_of_hanging() {
    if [ISOLATED, rig::AGENT_VARIABLE].iter().all(|name| std::env::var_os(name).is_none()) {
        let mut unshare = Command::new("unshare");
        unshare
            .args(["-n", "sh", "-c", r#"ip link set lo up && exec "$0" "$@""#])
            .arg(std::env::current_exe().unwrap());
        unshare.args(["--ignored", "--exact", std::thread::current().name().unwrap()]).env(ISOLATED, "1");
        return assert!(output(&mut unshare).contains("1 passed"));
    }
    let rig = Rig::start().await;
    let (host, mut pool) = (rig.host().started().await, rig.pool().started().await);
    let disk = filled_disk(&pool, 1).await;
    let url = pool.grant(disk, 1, true).await;
    let mut guest = tokio::process::Command::new("qemu-io");
    guest.args(["-f", "raw", &url]).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut guest = guest.spawn().unwrap();
    let (mut input, mut lines) =
        (guest.stdin.take().unwrap(), BufReader::new(guest.stdout.take().unwrap()).lines());
    let mut has_written = async || loop {
        let line = lines.next_line().await.unwrap().unwrap();
        if line.contains("wrote") || line.contains("failed") {
            break line.contains("wrote");
        }
    };
    input.write_all(b"write 0 512\n").await.unwrap();
    assert!(has_written().await);

    // The storage host's kernel acknowledges the request, and then disappears without a word.
    signal_daemon(&pool, "STOP");
    input.write_all(b"write 0 512\n").await.unwrap();
    let port = format!(":{}", pool.settings.address.unwrap().port());
    let sockets = |side| output(Command::new("ss").args(["-Htno", "state", "established", side, "=", &port]));
    let is_received = || sockets("sport").starts_with("540") && !sockets("dport").contains("timer");
    eventually("the request to arrive", async || is_received().then_some(())).await;
    output(Command::new("ip").args(["link", "set", "lo", "down"]));
    pool.kill();
    pool.kill_daemon();
    eventually("the daemon to end", async || sockets("sport").is_empty().then_some(())).await;
    output(Command::new("ip").args(["link", "set", "lo", "up"]));
    pool.start().await;
    assert!(
        timeout(Duration::from_secs(3), has_written()).await.is_err(),
        "the reset should go unnoticed at first"
    );

    watch(&rig, &host, &pool).await;
    assert!(!timeout(Duration::from_secs(90), has_written()).await.unwrap());
    // The agent resumes a paused guest in the same way.
    eventually("a write on a new connection", async || {
        sleep(Duration::from_millis(200)).await;
        input.write_all(b"write 0 512\n").await.unwrap();
        has_written().await.then_some(())
    })
    .await;
}
