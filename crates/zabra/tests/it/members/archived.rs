//! `zabra history`, `zabra restore` and `zabra ensemble recover` with an archive.
//!
//! Test tags: slow

use std::io::BufRead;

use super::rollback::start_three_with;
use super::*;

#[track_caller]
fn succeed(root: &TempDir, words: &[&str]) -> String {
    let output = zabra(words).current_dir(root).output().unwrap();
    assert!(output.status.success(), "{words:?}: {}", output_text(&output));
    String::from_utf8(output.stdout).unwrap()
}

fn archive_url(root: &TempDir) -> String {
    format!("file://{}/archive", root.path().display())
}

fn archive_settings(root: &TempDir) -> String {
    format!("archive.url={}\narchive.interval=50ms\nadmin.rateLimiterIntervalInMS=0\n", archive_url(root))
}

/// Waits until a change to the znode `path` has been archived, and returns that znode's history.
fn wait_archived(root: &TempDir, server: &Server, path: &str) -> Vec<Value> {
    let mut lines = Vec::new();
    server.wait_until("the archive has the path", || {
        let output = zabra(&["history", path, "--json", "--from", &archive_url(root)]).output().unwrap();
        lines = output.stdout.lines().map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect();
        lines.iter().any(|line: &Value| line["path"] == path)
    });
    lines
}

/// Waits until the archive has a snapshot from the server's current timeline as its newest snapshot. Writes
/// made after that are archived as individual transactions rather than as part of a snapshot.
fn wait_for_snapshot(root: &TempDir, server: &Server, marker: &str) {
    server.write(marker);
    server.wait_until("the archive has a snapshot with the marker", || {
        let preview = ["restore", &archive_url(root), "--path", marker, "-n", "-s", &server.client_address()];
        zabra(&preview).output().unwrap().status.success()
    });
}

fn start_standalone(root: &TempDir, settings: &str) -> Server {
    let mut server = Server::new(root, "standalone");
    server
        .configure(1, &format!("clientPortAddress=127.0.0.1\nclientPort={}\n{settings}", server.client_port));
    server.run_zabra(&server.config());
    server.wait_serving();
    server
}

#[test]
fn archive_records_the_client_of_each_write_and_can_be_restored_to_a_point_before_an_earlier_restore() {
    let root = TempDir::new().unwrap();
    let (url, mut server) = (archive_url(&root), start_standalone(&root, &archive_settings(&root)));
    let address = server.client_address();
    wait_for_snapshot(&root, &server, "/start");
    succeed(&root, &["shell", "-s", &address, "create", "/first"]);
    server.write("/second");
    let [second] = &wait_archived(&root, &server, "/second")[..] else { panic!("expected one change") };
    let first = wait_archived(&root, &server, "/first").remove(0);
    assert!(first["address"].as_str().unwrap().starts_with("127.0.0.1"), "{first}");

    succeed(&root, &["restore", &url, "--zxid", first["zxid"].as_str().unwrap(), "--yes", "-s", &address]);
    assert!(server.has("/first") && !server.has("/second"));
    wait_for_snapshot(&root, &server, "/third");
    let history = succeed(&root, &["history", "/second", "--from", &url]);
    assert!(history.contains("create  /second") && history.contains("the data was restored"), "{history}");

    // A drill leaves the archive to the running server.
    succeed(&root, &["restore", &url, "--to", "drill", "--drill", "--config", "standalone/zoo.cfg"]);
    assert!(!fs::read_to_string(root.path().join("drill/zoo.cfg")).unwrap().contains(&url));
    server.write("/fourth");
    wait_archived(&root, &server, "/fourth");

    // The abandoned timeline can still be restored.
    server.kill();
    let time = second["time"].as_str().unwrap();
    succeed(&root, &["restore", &url, "--time", time, "--to", "new", "--config", "standalone/zoo.cfg", "-y"]);
    server.dir = root.path().join("new");
    server.run_zabra(&server.config());
    assert!(server.has("/second") && !server.has("/third"));
    wait_for_snapshot(&root, &server, "/fifth");
}

#[test]
fn recover_command_queries_running_servers_and_prefers_the_archive_if_it_has_newer_writes() {
    let root = TempDir::new().unwrap();
    let [mut one, mut two, mut three] = start_three_with(&root, &archive_settings(&root));
    wait_for_snapshot(&root, &one, "/start");
    one.wait_logged("/start");
    one.kill();
    two.write("/on-two-and-three");
    wait_archived(&root, &two, "/on-two-and-three");
    three.kill();
    two.wait_until("the server stops serving", || two.mode().is_none());

    let compare = ["ensemble", "recover", "one/zoo.cfg", &two.client_address(), "--no-archive"];
    let table = succeed(&root, &compare);
    assert!(
        table.contains(&format!("best: {}", two.client_address())) && table.contains("Nothing"),
        "{table}"
    );
    let refused = zabra(&compare).args(["--to", "new"]).current_dir(&root).output().unwrap();
    assert!(output_text(&refused).contains("Stop that server"), "{}", output_text(&refused));
    two.kill();

    let output = succeed(&root, &["ensemble", "recover", "one/zoo.cfg", "--to", "new"]);
    assert!(output.contains(&format!("best: {}", archive_url(&root))), "{output}");
    assert!(output.contains("archive.* settings") && output.contains("verify --key"), "{output}");
    one.dir = root.path().join("new");
    one.run_zabra(&one.config());
    assert!(one.has("/on-two-and-three"));
    wait_for_snapshot(&root, &one, "/recovered");
}

#[track_caller]
fn refuse(root: &TempDir, words: &[&str], expected: &str) {
    let output = zabra(words).current_dir(root).output().unwrap();
    assert!(!output.status.success() && output_text(&output).contains(expected), "{}", output_text(&output));
}

#[test]
fn restore_that_takes_over_an_archive_requires_confirmation_and_can_be_undone() {
    let root = TempDir::new().unwrap();
    let (url, mut server) = (archive_url(&root), start_standalone(&root, &archive_settings(&root)));
    let address = server.client_address();
    wait_for_snapshot(&root, &server, "/start");
    let preview = zabra(&["restore", &url, "--to", "new", "-n"]).current_dir(&root).output().unwrap();
    assert!(output_text(&preview).contains("takes over the archive"), "{}", output_text(&preview));
    refuse(&root, &["restore", &url, "--to", "new"], "pass --yes");
    refuse(&root, &["restore", &url, "--to", "new", "-y", "-s", &address], "still listening");
    assert!(!root.path().join("new").exists());

    let take_over = |words: &[&str]| {
        let report: Value =
            serde_json::from_str(&succeed(&root, &[words, &["-y", "--json"]].concat())).unwrap();
        root.path().join(format!("archive/{:010}", report["server"]["epoch"].as_u64().unwrap()))
    };
    let timeline = take_over(&["restore", &url, "--to", "new", "-s", &address, "--force"]);
    server.write("/during");
    fs::remove_dir_all(timeline).unwrap();
    server.write("/after");
    wait_archived(&root, &server, "/after");
    wait_archived(&root, &server, "/during");

    // The archive in the settings of a retired server is taken over too.
    succeed(&root, &["backup", "zk.backup", "-s", &address]);
    server.kill();
    succeed(&root, &["ensemble", "retire", "standalone/zoo.cfg"]);
    assert!(take_over(&["restore", "zk.backup", "--to", "new2", "--config", "standalone/zoo.cfg"]).exists());
}

#[test]
fn recover_refuses_the_data_of_unrelated_servers() {
    let roots = [(); 2].map(|()| TempDir::new().unwrap());
    let dirs = roots.each_ref().map(|root| {
        let server = start_standalone(root, "");
        server.write("/same-path");
        server.dir.display().to_string()
    });
    refuse(&roots[0], &["ensemble", "recover", &dirs[0], &dirs[1], "--to", "new"], "different ensembles");
    assert!(dirs.iter().all(|dir| !Path::new(dir).join("myid.retired").exists()));
}

#[test]
fn recover_follows_the_membership_changes_after_the_last_archived_snapshot() {
    let root = TempDir::new().unwrap();
    let (mut one, mut two) = (first(&root), Server::new(&root, "two"));
    let add_archive = |server: &Server| {
        let settings = fs::read_to_string(server.config()).unwrap() + &archive_settings(&root);
        fs::write(server.config(), settings).unwrap();
    };
    add_archive(&one);
    one.run_zabra(&one.config());
    wait_for_snapshot(&root, &one, "/start");
    one.kill();
    assert!(Command::new("cp").args(["-r", "first", "stale"]).current_dir(&root).status().unwrap().success());
    let settings = fs::read_to_string(one.config()).unwrap().replace("/first", "/stale");
    fs::write(root.path().join("stale/zoo.cfg"), settings).unwrap();
    one.run_zabra(&one.config());
    one.wait_serving();

    two.join(&one, &[]);
    two.wait_until("the server has joined", || two.dir.join("joined").exists());
    let both = format!("{},{}", one.client_address(), two.client_address());
    let warning = |words: &[&str]| output_text(&zabra(words).output().unwrap()).contains("no archive.url");
    two.wait_until("the status shows the warning", || warning(&["status", &both]));
    assert!(warning(&["ensemble", "plan", "remove", "1", "-s", &both]));
    two.kill();
    add_archive(&two);
    two.run_zabra(&two.config());
    two.write("/joined");
    wait_archived(&root, &two, "/joined");
    assert!(!warning(&["status", &both]));
    change(&["remove", "1"], &two);
    one.kill();
    two.write("/replaced");
    wait_archived(&root, &two, "/replaced");

    // Only the archived transactions show that the ensemble lives on in server 2.
    let stale = ["ensemble", "recover", "stale/zoo.cfg", "--to", "new"];
    refuse(&root, &stale, "server 2 is serving");
    let copy = "cp -r archive baseless && rm baseless/*/base/*";
    assert!(Command::new("sh").args(["-c", copy]).current_dir(&root).status().unwrap().success());
    let baseless = format!("file://{}/baseless", root.path().display());
    refuse(
        &root,
        &["ensemble", "recover", "stale", "--archive", &baseless, "--to", "new"],
        "server 2 is serving",
    );
    two.kill();
    refuse(&root, &stale, "zabra restore ARCHIVE");

    succeed(&root, &["ensemble", "recover", "two/zoo.cfg", "--to", "new"]);
    two.dir = root.path().join("new");
    two.run_zabra(&two.config());
    wait_for_snapshot(&root, &two, "/recovered");
    assert!(two.has("/replaced"));
}

#[test]
fn restore_into_a_directory_notices_old_members_whose_client_ports_are_unknown() {
    let root = TempDir::new().unwrap();
    let mut old = Server::new(&root, "old");
    let line = format!("server.1=127.0.0.1:{}:{}", free_port().unwrap(), free_port().unwrap());
    old.configure(1, &format!("standaloneEnabled=false\nclientPort={}\n{line}\n", old.client_port));
    old.run_zabra(&old.config());
    old.write("/data");
    succeed(&root, &["backup", "zk.backup", "--from", "old/zoo.cfg"]);
    // Without the client port, the member list is that of an ensemble that accepts only TLS.
    let settings = fs::read_to_string(old.config()).unwrap().replace("clientPort=", "#");
    fs::write(root.path().join("tls.cfg"), settings).unwrap();
    let restore = ["restore", "zk.backup", "--to", "new", "--config", "tls.cfg", "--port", "1"];
    refuse(&root, &restore, "a quorum of the old ensemble is running");
    old.kill();
    succeed(&root, &restore);
}
