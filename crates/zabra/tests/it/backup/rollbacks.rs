//! A backup is kept after a loss, although clients have written the same znodes again.
//!
//! Test tags: slow

use zabra_testkit::{Ensemble, EnsembleSpec};

use super::*;

/// Takes each backup in every way, to one file per way.
struct Schedule(TempDir);

impl Schedule {
    fn new() -> Self {
        let schedule = Self(TempDir::new().unwrap());
        schedule.run(&["archive", "keygen", "key"]);
        schedule
    }

    #[track_caller]
    fn run(&self, words: &[&str]) -> Vec<u8> {
        let mut command = Command::new(crate::zabra_bin());
        let output = command.args(words).current_dir(&self.0).env("ZABRA_AUTH", SUPER_AUTH).output().unwrap();
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    /// Asserts that each backup either keeps the previous file unchanged, or keeps nothing.
    #[track_caller]
    fn back_up(&self, server: &ServerProcess, keeps_previous: bool) {
        let (address, dir) = (server.addr().to_string(), server.data_dir().display().to_string());
        let read = |file: &str| fs::read(self.0.path().join(file));
        for way in [
            &["live", "-s", &address][..],
            &["encrypted", "-s", &address, "--recipient", "key.pub"],
            &["files", "--from", &dir],
        ] {
            let previous = read(way[0]).ok().filter(|_| keeps_previous);
            let report: Value =
                serde_json::from_slice(&self.run(&[&["backup", "--json"], way].concat())).unwrap();
            let kept = report["kept"][0].as_str().map(|file| read(file).unwrap());
            assert!(kept == previous, "{way:?}: {report}");
        }
    }

    fn restore_newest(&self, server: &ServerProcess) {
        self.run(&["restore", "live", "--yes", "--force", "-s", &server.addr().to_string()]);
    }
}

fn spec() -> ServerSpec {
    ServerSpec::new(zabra_server())
        .with("DigestAuthenticationProvider.superDigest", SUPER_DIGEST)
        .with("admin.rateLimiterIntervalInMS", "0")
}

/// Sets `/app` and closes the session, so that no transaction follows the next backup.
fn write(server: &ServerProcess, count: usize) {
    let client = connect(server);
    if client.exists("/app").wait().unwrap().is_none() {
        client.create("/app", "").wait().unwrap();
    }
    (0..count).for_each(|_| _ = client.set("/app", "").wait().unwrap());
    client.close().unwrap();
}

fn copy_data(server: &mut ServerProcess, from: &str, to: &str) {
    server.kill().unwrap();
    let [from, to] = [from, to].map(|name| server.data_dir().join(name));
    if to.exists() {
        fs::remove_dir_all(&to).unwrap();
    }
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Stops the whole ensemble, lets `change` alter each member, and starts it again. Returns the leader.
fn restart(ensemble: &mut Ensemble, change: impl Fn(&mut ServerProcess)) -> u8 {
    (1..=3).for_each(|id| ensemble.server_mut(id).kill().unwrap());
    (1..=3).for_each(|id| change(ensemble.server_mut(id)));
    ensemble.start().unwrap();
    ensemble.wait_leader().unwrap()
}

#[test]
fn backup_is_kept_if_a_standalone_server_passes_its_zxid_on_an_old_disk() {
    let (schedule, mut server) = (Schedule::new(), spec().start().unwrap());
    let restart_from = |server: &mut ServerProcess, from, to| {
        copy_data(server, from, to);
        server.start().unwrap();
    };
    write(&server, 1);
    schedule.back_up(&server, false);
    restart_from(&mut server, "version-2", "copy");
    write(&server, 1);
    schedule.back_up(&server, false);

    restart_from(&mut server, "copy", "version-2");
    write(&server, 10);
    schedule.back_up(&server, true);

    restart_from(&mut server, "copy", "version-2");
    write(&server, 20);
    schedule.restore_newest(&server);
    write(&server, 1);
    schedule.back_up(&server, false);
}

#[test]
fn backup_is_kept_if_an_ensemble_continues_from_old_disks() {
    let (schedule, mut ensemble) = (Schedule::new(), EnsembleSpec::new(spec(), 3).start().unwrap());
    let go_back = |server: &mut ServerProcess| copy_data(server, "copy", "version-2");
    let leader = ensemble.wait_leader().unwrap();
    write(ensemble.server(leader), 1);
    schedule.back_up(ensemble.server(leader), false);
    let leader = restart(&mut ensemble, |server| copy_data(server, "version-2", "copy"));
    write(ensemble.server(leader), 1);
    schedule.back_up(ensemble.server(leader), false);

    // The backup's epoch is used again, and the lineage has another identifier for it.
    let leader = restart(&mut ensemble, go_back);
    write(ensemble.server(leader), 10);
    let leader = restart(&mut ensemble, |_| ());
    write(ensemble.server(leader), 1);
    schedule.back_up(ensemble.server(leader), true);

    // The backup's epoch has no transactions, and a follower knows that too.
    restart(&mut ensemble, go_back);
    restart(&mut ensemble, |_| ());
    let follower = restart(&mut ensemble, |_| ()) % 3 + 1;
    write(ensemble.server(follower), 1);
    schedule.back_up(ensemble.server(follower), true);

    // The newest backup makes up for a loss, and an older one does not.
    for (file, is_lost) in [("live", false), ("oldest", true)] {
        let leader = restart(&mut ensemble, go_back);
        let address = ensemble.server(leader).addr().to_string();
        schedule.run(&["backup", "oldest", "-s", &address]);
        // The high epoch keeps the new backup ahead of the previous one.
        let epoch = if is_lost { "200000" } else { "1" };
        schedule.run(&["restore", file, "--yes", "--force", "--known-epoch", epoch, "-s", &address]);
        let leader = restart(&mut ensemble, |_| ());
        write(ensemble.server(leader), usize::from(is_lost));
        schedule.back_up(ensemble.server(leader), is_lost);
    }
}

#[test]
fn nothing_is_kept_after_growth_into_an_ensemble_or_a_restore_of_the_newest_backup() {
    let (schedule, mut server) = (Schedule::new(), spec().start().unwrap());
    write(&server, 1);
    schedule.back_up(&server, false);
    server.kill().unwrap();
    let mut ensemble = EnsembleSpec::new(spec(), 3).create().unwrap();
    let (from, to) = (server.data_dir().join("version-2"), ensemble.server(1).data_dir());
    fs::create_dir_all(&to).unwrap();
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
    ensemble.start().unwrap();
    for id in [2, 1] {
        write(ensemble.server(id), 1);
        schedule.back_up(ensemble.server(id), false);
    }
    schedule.restore_newest(ensemble.server(1));
    let leader = restart(&mut ensemble, |_| ());
    write(ensemble.server(leader), 1);
    schedule.back_up(ensemble.server(leader), false);
}
