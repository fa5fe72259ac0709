//! The voters of the embedded ensemble: replacing lost ones, growing a cloud, and recovering from a lost majority.
//!
//! Test tags: slow, serial, suite=voters

pub(crate) mod backups;
mod credentials;
mod no_quorum;

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::Value;
use zabra_testkit::{eventually, free_ports};

use crate::cloud::{Cloud, corral};

/// The addresses and data directories of a cloud's hosts, which are numbered from 0.
pub(crate) struct Site {
    root: tempfile::TempDir,
    addresses: Vec<String>,
}

impl Site {
    pub(crate) fn new(hosts: usize) -> Self {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("key"), corral(root.path()).arg("key").output().unwrap().stdout)
            .unwrap();
        let addresses = (0..hosts).map(|_| format!("127.0.0.1:{}", free_ports(7).unwrap().start)).collect();
        Self { root, addresses }
    }

    /// Replaces the key with one that does not require TLS, which the oldest release lacks.
    fn with_old_key(self) -> Self {
        std::fs::write(self.root.path().join("key"), "the key of an earlier release").unwrap();
        self
    }

    fn directory(&self, number: usize) -> PathBuf {
        self.root.path().join(number.to_string())
    }

    /// Starts a host with `--hosts` or `--join` and the addresses of `others`.
    pub(crate) fn spawn(&self, number: usize, option: &str, others: &[usize]) -> Cloud {
        let others: Vec<_> = others.iter().map(|&other| &*self.addresses[other]).collect();
        Cloud::spawn(&self.directory(number), |up| {
            up.args(["--pretend", option, &others.join(","), "--address", &self.addresses[number]]);
            up.args(["--session-timeout", "10", "--key"]).arg(self.root.path().join("key"))
        })
    }

    fn found(&self) -> [Cloud; 3] {
        let founders = [0, 1, 2].map(|number| self.spawn(number, "--hosts", &[0, 1, 2])).map(Cloud::ready);
        self.await_voters(&founders[0], &[0, 1, 2]);
        founders
    }

    pub(crate) fn id(&self, number: usize) -> String {
        std::fs::read_to_string(self.directory(number).join("host.id")).unwrap()
    }

    /// Waits until exactly the hosts `numbers` vote, and all of them are up.
    pub(crate) fn await_voters(&self, cloud: &Cloud, numbers: &[usize]) {
        let wanted: BTreeSet<_> = numbers.iter().map(|&number| (&*self.addresses[number], "Up")).collect();
        await_quorum(cloud, |quorum| {
            let voters = quorum["voter"].as_array().unwrap().iter();
            voters
                .map(|it| (it["address"].as_str().unwrap(), it["state"].as_str().unwrap()))
                .collect::<BTreeSet<_>>()
                == wanted
        });
    }

    fn has_copy(&self, number: usize) -> bool {
        self.directory(number).join("records/version-2").exists()
    }
}

/// Waits until the state of the voters satisfies `is_true`, and returns that state.
#[track_caller]
fn await_quorum(cloud: &Cloud, mut is_true: impl FnMut(&Value) -> bool) -> Value {
    eventually("the voters are as expected", || {
        let quorum: Value = serde_json::from_str(&cloud.line_ok("voters --json")).unwrap();
        if is_true(&quorum) { Ok(quorum) } else { Err(format!("{quorum:#}")) }
    })
}

/// Removes a lost host, as soon as its session has expired. Returns the command's stderr.
fn remove(cloud: &Cloud, id: &str) -> String {
    await_quorum(cloud, |_| {
        cloud.api(&["listHosts", &format!("id={id}")])["host"][0]["state"] == "Disconnected"
    });
    let output = cloud.run(&["host", "rm", id]);
    let notice = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{notice}");
    notice
}

fn sizes(cloud: &Cloud) -> String {
    cloud.line_ok("size ls")
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/voters`"]
fn lost_founders_are_replaced_one_after_another_and_the_cloud_then_restarts_without_them() {
    let site = Site::new(6);
    let [first, second, third] = site.found();
    first.line_ok("size add before --cpus 1 --memory 1G");
    await_quorum(&first, |_| {
        first.line_ok("voters").contains("3 of 3 voters are up, so the cloud tolerates 1 failure.")
    });

    drop(first);
    let notice = remove(&second, &site.id(0));
    assert!(notice.contains("2 of 3 voters are up, so the cloud stops if one more fails"), "{notice}");
    await_quorum(&second, |quorum| {
        quorum["advice"].as_str().is_some_and(|it| it.contains("Add hosts with `--join"))
    });
    let fourth = site.spawn(3, "--join", &[0, 1, 2]).ready();
    site.await_voters(&fourth, &[1, 2, 3]);

    // The second founder is replaced because it stays down, and the third because an operator says so.
    let fifth = site.spawn(4, "--join", &[2]).ready();
    fourth.line_ok("set quorum.replace.delay 5");
    drop(second);
    site.await_voters(&fifth, &[2, 3, 4]);
    fifth.line_ok("set quorum.replace.delay 600");
    let sixth = site.spawn(5, "--join", &[3]).ready();
    fifth.line_ok(&format!("set quorum.eligible false --host {}", site.id(2)));
    site.await_voters(&sixth, &[3, 4, 5]);
    await_quorum(&third, |_| !site.has_copy(2));
    third.line_ok("size add after --cpus 1 --memory 1G");
    await_quorum(&sixth, |_| sixth.line_ok("events").matches("changed the voters").count() == 3);

    // Each host restarts with its first command line, which may name only former voters.
    drop((third, fourth, fifth, sixth));
    let second = site.spawn(1, "--hosts", &[0, 1, 2]);
    let third = site.spawn(2, "--hosts", &[0, 1, 2]);
    let fourth = site.spawn(3, "--join", &[0, 1, 2]);
    let fifth = site.spawn(4, "--join", &[2]);
    let hosts = [second, third, fourth, fifth].map(Cloud::ready);
    assert!(hosts.iter().all(|host| sizes(host).contains("before") && sizes(host).contains("after")));
    await_quorum(&hosts[0], |quorum| quorum["up"] == 2 && !site.has_copy(1) && !site.has_copy(2));
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/voters`"]
fn voter_of_an_unencrypted_cloud_rejoins_without_its_data() {
    let site = Site::new(3).with_old_key();
    let first = Cloud::start_with(&site.directory(0), |up| {
        up.args(["--pretend", "--no-encryption", "--hosts", &site.addresses[0], "--key"]);
        up.arg(site.root.path().join("key"))
    });
    let [second, third] = [1, 2].map(|number| site.spawn(number, "--join", &[0])).map(Cloud::ready);
    first.line_ok("set quorum.voters 3");
    site.await_voters(&first, &[0, 1, 2]);
    drop(third);
    std::fs::remove_dir_all(site.directory(2)).unwrap();
    // The new server requires TLS until its host has read that the cloud is not encrypted.
    let third = site.spawn(2, "--join", &[0]).ready();
    await_quorum(&third, |_| {
        std::net::TcpStream::connect(&site.addresses[2])
            .is_ok_and(|it| crate::encryption::status_over(it).contains("mode: follower"))
    });
    drop(second);
    await_quorum(&third, |quorum| quorum["up"] == 2);
    third.line_ok("size add after --cpus 1 --memory 1G");
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/voters`"]
fn standalone_cloud_grows_to_three_voters_and_survives_its_first_host() {
    let site = Site::new(3);
    let key = site.root.path().join("key");
    let alone = Cloud::start_with(&site.directory(0), |up| up.args(["--pretend", "--key"]).arg(&key));
    alone.line_ok("size add before --cpus 1 --memory 1G");
    assert!(alone.line_ok("voters").contains("The cloud has 1 voter, and stops if that host fails."));
    assert!(alone.end("INT"));

    let first = site.spawn(0, "--hosts", &[0]).ready();
    let [second, third] = [1, 2].map(|number| site.spawn(number, "--join", &[0])).map(Cloud::ready);
    await_quorum(&first, |quorum| {
        quorum["advice"].as_str().is_some_and(|it| it.contains("corral set quorum.voters 3"))
    });
    first.line_ok("set quorum.voters 3");
    site.await_voters(&second, &[0, 1, 2]);
    drop(first);
    await_quorum(&third, |quorum| quorum["up"] == 2 && quorum["tolerated"] == 0);
    third.line_ok("size add after --cpus 1 --memory 1G");
    assert!(sizes(&third).contains("before"));

    let split = corral(&site.directory(0))
        .args(["up", "--port", "0", "--pretend", "--key"])
        .arg(&key)
        .output()
        .unwrap();
    assert!(!split.status.success() && String::from_utf8_lossy(&split.stderr).contains("a second cloud"));

    // The first host is installed again after the others' election has ended, and starts with the command line that founded the cloud.
    std::fs::remove_dir_all(site.directory(0)).unwrap();
    assert!(!site.spawn(0, "--hosts", &[0]).wait());
    let first = site.spawn(0, "--hosts", &[0]).ready();
    site.await_voters(&first, &[0, 1, 2]);
    assert!(sizes(&first).contains("after"));
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/voters`"]
fn host_that_has_joined_founds_no_second_cloud_when_it_is_restarted_with_hosts() {
    let site = Site::new(2);
    let first = site.spawn(0, "--hosts", &[0]).ready();
    let second = site.spawn(1, "--join", &[0]).ready();
    first.line_ok("size add before --cpus 1 --memory 1G");
    await_quorum(&first, |_| site.directory(1).join("voters.json").exists());
    drop((first, second));

    let mut second = site.spawn(1, "--hosts", &[1]);
    second.read_until("Waiting for the servers");
    assert!(!site.has_copy(1));
    let _first = site.spawn(0, "--hosts", &[0]).ready();
    assert!(sizes(&second.ready()).contains("before"));
}

#[test]
fn recovery_request_that_precedes_the_start_is_refused_with_an_answer() {
    let site = Site::new(1);
    let data = site.directory(0);
    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("recover.rebuild"), "").unwrap();
    let _host = site.spawn(0, "--hosts", &[0]).ready();
    let answer = std::fs::read_to_string(data.join("recover.answer")).unwrap();
    assert!(answer.contains("is still starting"), "{answer}");
}

#[test]
fn cloud_is_rebuilt_from_one_voter_and_old_voters_that_return_join_it() {
    let site = Site::new(3);
    let [first, second, third] = site.found();
    first.line_ok("size add before --cpus 1 --memory 1G");
    assert!(first.line_err("voters recover --yes").contains("has a quorum"));
    let environment = first.environment();

    // The second voter is destroyed and installed again. The third is only switched off.
    drop((second, third));
    std::fs::remove_dir_all(site.directory(1)).unwrap();
    let second = site.spawn(1, "--hosts", &[0, 1, 2]);
    await_quorum(&first, |_| first.line_err("voters recover").contains("nothing was changed"));
    await_quorum(&first, |_| first.line_ok("voters").contains("cannot reach a quorum"));
    let quorum = &first.api(&["getQuorum"])["quorum"];
    assert!(quorum["up"] == 0 && quorum["tolerated"] == 0 && quorum["degraded"] == true, "{quorum}");
    assert!(quorum["voter"].as_array().unwrap().iter().all(|voter| voter["state"] == "Unknown"), "{quorum}");
    let report = first.line_ok("voters recover --yes");
    assert!(report.contains(&format!("{}  does not answer", site.addresses[2])), "{report}");
    let second = second.ready();
    second.line_ok("size add after --cpus 1 --memory 1G");
    await_quorum(&second, |quorum| quorum["total"] == 1 && quorum["degraded"] == true);

    let third = site.spawn(2, "--hosts", &[0, 1, 2]).ready();
    site.await_voters(&third, &[0, 1, 2]);
    assert!(site.directory(2).join("records/retired/version-2").exists());
    assert_eq!(first.environment(), environment, "a recovery revokes nothing");
    drop(first);
    await_quorum(&third, |quorum| quorum["up"] == 2);
    assert!(sizes(&third).contains("before") && sizes(&third).contains("after"));
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/voters`"]
fn majority_that_only_hung_yields_to_the_recovered_cloud() {
    let site = Site::new(3);
    let [first, second, third] = site.found();
    [&second, &third].into_iter().for_each(Cloud::pause);
    await_quorum(&first, |_| first.run(&["voters", "recover", "--yes"]).status.success());
    await_quorum(&first, |quorum| quorum["total"] == 1);
    first.line_ok("size add after --cpus 1 --memory 1G");
    [&second, &third].into_iter().for_each(|host| host.signal("CONT"));
    site.await_voters(&first, &[0, 1, 2]);
    for host in [second, third] {
        await_quorum(&host, |_| sizes(&host).contains("after"));
    }
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/voters`"]
fn founders_without_data_never_start_a_new_cloud_beside_one_that_has_data() {
    let site = Site::new(3);
    let [first, second, third] = site.found();
    first.line_ok("size add before --cpus 1 --memory 1G");
    drop((first, second, third));
    [1, 2].into_iter().for_each(|number| std::fs::remove_dir_all(site.directory(number)).unwrap());
    assert!(
        String::from_utf8_lossy(
            &corral(&site.directory(0)).args(["voters", "recover"]).output().unwrap().stderr
        )
        .contains("Corral is not running")
    );

    let mut hosts = [0, 1, 2].map(|number| site.spawn(number, "--hosts", &[0, 1, 2]));
    hosts.iter_mut().for_each(|host| host.read_until("Waiting for the servers"));
    assert!(hosts[1].line_err("voters recover --yes").contains("no copy of the cluster state"));
    hosts[0].line_ok("voters recover --yes");
    let [_first, second, _third] = hosts.map(Cloud::ready);
    site.await_voters(&second, &[0, 1, 2]);
    assert!(sizes(&second).contains("before"));
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/voters`"]
fn backup_on_hosts_that_had_only_joined_makes_one_cloud() {
    let site = Site::new(4);
    let first = site.spawn(0, "--hosts", &[0]).ready();
    let joined = [1, 2, 3].map(|number| site.spawn(number, "--join", &[0])).map(Cloud::ready);
    first.line_ok("size add before --cpus 1 --memory 1G");
    await_quorum(&first, |_| {
        [1, 2, 3].iter().all(|&number| site.directory(number).join("voters.json").exists())
    });
    drop(joined);
    assert!(first.end("INT"));
    for number in [1, 2, 3] {
        let copy = site.directory(number).join("records/version-2");
        std::fs::create_dir_all(&copy).unwrap();
        for file in std::fs::read_dir(site.directory(0).join("records/version-2")).unwrap().flatten() {
            std::fs::copy(file.path(), copy.join(file.file_name())).unwrap();
        }
    }
    let [second, third, fourth] =
        [1, 2, 3].map(|number| site.spawn(number, "--hosts", &[1, 2, 3])).map(Cloud::ready);
    site.await_voters(&second, &[1, 2, 3]);
    assert!(sizes(&third).contains("before"));

    // A founder still votes when it is restarted with --join, although the voters have never changed.
    assert!(third.end("INT"));
    let third = site.spawn(2, "--join", &[1]).ready();
    assert!(second.end("INT"));
    await_quorum(&fourth, |quorum| quorum["up"] == 2);
    third.line_ok("size add after --cpus 1 --memory 1G");
}
