//! Tests of adding servers using only the documented steps, without JVM flags or `myid` files.
//!
//! Test tags: slow

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use tempfile::TempDir;
use zabra_client::blocking::Client;
use zabra_client::{Acl, Perms};
use zabra_testkit::free_port;

use super::{SUPER_AUTH, Server, change, ensemble, first, output_text, start_static_ensemble, voters, zabra};

/// Starts the first server of an ensemble.
fn start_first(root: &TempDir) -> Server {
    let mut one = first(root);
    one.run_zabra(&one.config());
    one.wait_serving();
    one
}

fn without_flags(mut command: Command) -> Command {
    command.env_remove("SERVER_JVMFLAGS");
    command
}

/// Starts a server with `--join` and no configuration file, and waits until it has joined the ensemble of
/// `member`.
fn join(root: &TempDir, name: &str, member: &Server, auth: &str, options: &[&str]) -> Server {
    let mut server = Server::new(root, name);
    let mut command = without_flags(server.join_command(member));
    command.env("ZABRA_AUTH", auth).args(options);
    server.run(command);
    server.wait_until("the server has joined", || {
        assert!(!server.log().contains("full member yet"), "{}", server.log());
        server.dir.join("joined").exists()
    });
    server
}

#[test]
fn new_server_gets_the_next_unused_server_id() {
    let root = TempDir::new().unwrap();
    let one = start_first(&root);
    let _two = join(&root, "two", &one, SUPER_AUTH, &[]);
    assert_eq!(voters(&one), [1, 2]);
    // Server 2 keeps running after its removal, so its id must not be reused.
    change(&["remove", "2"], &one);
    let _three = join(&root, "three", &one, SUPER_AUTH, &[]);
    assert_eq!(voters(&one), [1, 3]);
    let mut nine = join(&root, "nine", &one, SUPER_AUTH, &["--id", "9"]);
    assert_eq!(voters(&one), [1, 3, 9]);

    let taken =
        output_text(&Server::new(&root, "taken").join_command(&one).args(["--id", "3"]).output().unwrap());
    assert!(taken.contains("--id 3: the ensemble already has server.3="), "{taken}");
    nine.kill();
    let other = output_text(&nine.join_command(&one).args(["--id", "8"]).output().unwrap());
    assert!(other.contains("belongs to server 9"), "{other}");
}

#[test]
fn server_ids_znode_is_writable_only_by_clients_that_may_reconfigure() {
    const RECORD: &str = "/zookeeper/server-ids";
    let root = TempDir::new().unwrap();
    let one = start_first(&root);
    let login =
        |user: &str| Client::builder().auth("digest", user).connect_blocking(&one.client_address()).unwrap();
    let assert_protected = || {
        let (stranger, id) = (login("stranger:secret"), format!("{RECORD}/2"));
        assert!(stranger.set(&id, "removed").wait().unwrap_err().is_no_auth());
        assert!(stranger.delete(&id).wait().unwrap_err().is_no_auth());
        assert!(stranger.create(format!("{RECORD}/9"), "").wait().unwrap_err().is_no_auth());
        assert!(stranger.set(RECORD, "").wait().unwrap_err().is_no_auth());
        assert!(stranger.set_acl(RECORD, [Acl::world(Perms::ALL)]).wait().unwrap_err().is_no_auth());
        stranger.get(&id).wait().unwrap();
    };
    assert!(login("stranger:secret").create(RECORD, "complete").wait().unwrap_err().is_no_auth());

    // The user may reconfigure, but cannot see the hashes in the ACL.
    let acl = [Acl::world(Perms::READ), Acl::new(Perms::WRITE, "auth", "")];
    let granting = Client::builder().auth("digest", "super:secret").auth("digest", "ops:secret");
    granting
        .connect_blocking(&one.client_address())
        .unwrap()
        .set_acl("/zookeeper/config", acl)
        .wait()
        .unwrap();
    let two = join(&root, "two", &one, "digest:ops:secret", &["--observer"]);
    assert!(!two.log().contains("cannot record"), "{}", two.log());
    assert_protected();

    // If `/zookeeper/server-ids` is world-writable, the next membership change restores its restrictive ACL.
    for path in [RECORD.to_owned(), format!("{RECORD}/2")] {
        login("super:secret").set_acl(path, [Acl::world(Perms::ALL)]).wait().unwrap();
    }
    change(&["remove", "2"], &one);
    assert_protected();
    login("ops:secret").set(format!("{RECORD}/2"), "removed").wait().unwrap();
}

#[test]
fn joined_server_copies_super_digest_only_if_password_is_correct() {
    let root = TempDir::new().unwrap();
    let one = start_first(&root);
    let two = join(&root, "two", &one, SUPER_AUTH, &[]);
    let three = join(&root, "three", &two, SUPER_AUTH, &[]);
    assert_eq!(fs::metadata(three.config()).unwrap().permissions().mode() & 0o777, 0o600);

    let mut guessing = Server::new(&root, "guessing");
    let mut command = without_flags(guessing.join_command(&one));
    command.env("ZABRA_AUTH", "digest:super:guess");
    guessing.run(command);
    guessing.wait_serving();
    assert!(!fs::read_to_string(guessing.config()).unwrap().contains("superDigest"));
    let refused = output_text(&ensemble(&["remove", "1", "--yes", "-s", &guessing.client_address()]));
    assert!(refused.contains("that server has no superDigest"), "{refused}");
    let record = output_text(
        &zabra(&["shell", "-s", &one.client_address(), "stat", "/zookeeper/server-ids/1"]).output().unwrap(),
    );
    assert!(record.contains("dataVersion = 0"), "a refused removal must not cancel a join: {record}");
}

#[test]
fn disabled_reconfig_error_lists_all_required_settings() {
    let root = TempDir::new().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Server::new(&root, name));
    start_static_ensemble(&mut [&mut one, &mut two]);
    let refused = output_text(&Server::new(&root, "three").join_command(&one).output().unwrap());
    for condition in ["reconfigEnabled=true", "superDigest=", "ZABRA_AUTH="] {
        assert!(refused.contains(condition), "{refused}");
    }
}

#[test]
fn new_voter_can_join_servers_that_use_the_example_config_from_the_docs() {
    let page = include_str!("../../../../../docs/operate/members.md");
    let example = page.split("```properties\n").nth(1).unwrap().split("```").next().unwrap();
    let is_local = |line: &&str| ["dataDir", "clientPort", "server."].iter().any(|key| line.starts_with(key));
    let settings = example.lines().filter(|line| !is_local(line)).collect::<Vec<_>>().join("\n");
    let digest = output_text(&zabra(&["digest", "super:secret"]).output().unwrap());
    let settings = settings.replace("super:HASH", digest.split_once("->").unwrap().1.trim());
    let root = TempDir::new().unwrap();
    let mut servers = ["one", "two"].map(|name| Server::new(&root, name));
    let line = |id| format!("server.{id}=127.0.0.1:{}:{}\n", free_port().unwrap(), free_port().unwrap());
    let members = line(1) + &line(2);
    for (id, server) in (1..).zip(&mut servers) {
        server.configure(id, &format!("{settings}\nclientPort={}\n{members}", server.client_port));
        let mut command = without_flags(zabra(&["server"]));
        command.arg(server.config());
        server.run(command);
    }
    servers.iter().for_each(Server::wait_serving);
    // The servers share a host, so their client ports cannot be guessed.
    let both = format!("{},{}", servers[0].client_address(), servers[1].client_address());
    let mut three = Server::new(&root, "three");
    let address = format!("127.0.0.1:{}:{}", free_port().unwrap(), free_port().unwrap());
    let port = three.client_port.to_string();
    three.run(without_flags(zabra(&[
        "server",
        "--join",
        &both,
        "--address",
        &address,
        "--port",
        &port,
        "--data",
        ".",
    ])));
    three.wait_until("server 3 votes", || {
        assert!(!three.log().contains("reconfigEnabled"), "{}", three.log());
        three.log().contains("server 3 is a member of the ensemble and votes")
    });
}

#[test]
fn instructions_printed_by_the_recover_command_lead_back_to_three_voters() {
    let root = TempDir::new().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Server::new(&root, name));
    start_static_ensemble(&mut [&mut one, &mut two]);
    one.write("/old");
    one.kill();
    two.kill();
    let new = root.path().join("new");
    let address = format!("127.0.0.1:{}:{}", free_port().unwrap(), free_port().unwrap());
    let config = one.config();
    let taken = ensemble(&["recover", config.to_str().unwrap(), "--id", "2", "--to", new.to_str().unwrap()]);
    assert!(output_text(&taken).contains("--id 2: an old server has this id"), "{}", output_text(&taken));
    let mut recover = without_flags(zabra(&["ensemble", "recover", "--address", &address, "--to"]));
    let steps = output_text(&recover.arg(&new).arg(one.config()).env_remove("ZABRA_AUTH").output().unwrap());
    let file = steps.split_once("ZABRA_AUTH=$(cat ").unwrap_or_else(|| panic!("{steps}")).1;
    let file = file.split_once(") zabra server --join").unwrap().0;
    assert_eq!(fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
    let auth = fs::read_to_string(file).unwrap();

    let mut start = without_flags(zabra(&["server"]));
    start.arg(new.join("zoo.cfg"));
    one.run(start);
    one.wait_serving();
    let joined = ["four", "five"].map(|name| join(&root, name, &one, auth.trim(), &[]));
    assert_eq!(voters(&one), [3, 4, 5]);
    assert!(joined[1].has("/old"));
}

#[test]
fn server_removed_before_it_entered_the_member_list_does_not_join() {
    let root = TempDir::new().unwrap();
    let one = start_first(&root);
    // Without permission to reconfigure, server 2 cannot add itself to the member list and keeps retrying.
    let mut two = Server::new(&root, "two");
    fs::write(two.dir.join("myid"), "2").unwrap();
    two.join(&one, &["--auth", "digest:ann:secret"]);
    two.wait_until("the server waits to become a member", || two.log().contains("full member yet"));
    change(&["remove", "2"], &one);
    let client =
        Client::builder().auth("digest", "super:secret").connect_blocking(&one.client_address()).unwrap();
    client.set_acl("/zookeeper/config", [Acl::world(Perms::ALL)]).wait().unwrap();
    assert_stays_out(&one, &two);
}

/// While a joining server is being promoted to the ensemble's second voter, it is briefly absent from the
/// member list. Removing the server during that period must still take effect.
#[test]
fn server_removed_during_promotion_to_second_voter_stays_removed() {
    let root = TempDir::new().unwrap();
    let one = start_first(&root);
    let mut two = Server::new(&root, "two");
    fs::write(two.dir.join("myid"), "2").unwrap();
    two.join(&one, &[]);
    two.wait_until("the join has begun", || two.log().contains("if this is interrupted"));
    change(&["remove", "2"], &one);
    assert_stays_out(&one, &two);
}

fn assert_stays_out(member: &Server, joiner: &Server) {
    joiner.wait_until("the server is removed or has joined", || {
        joiner.log().contains("was removed") || joiner.dir.join("joined").exists()
    });
    member.wait_until("the member lists the voters", || !voters(member).is_empty());
    assert_eq!(voters(member), [1], "{}", joiner.log());
}

#[test]
fn join_without_write_access_to_server_ids_znode_logs_a_warning() {
    let root = TempDir::new().unwrap();
    let one = start_first(&root);
    let granting = Client::builder().auth("digest", "super:secret").auth("digest", "a:secret");
    let admin = granting.auth("digest", "b:secret").connect_blocking(&one.client_address()).unwrap();
    let acl = [Acl::world(Perms::READ), Acl::new(Perms::WRITE, "auth", "")];
    admin.set_acl("/zookeeper/config", acl).wait().unwrap();

    let _two = join(&root, "two", &one, "digest:a:secret", &["--observer"]);
    assert!(admin.get("/zookeeper/server-ids").wait().unwrap().0.is_empty());
    let three = join(&root, "three", &one, "digest:b:secret", &["--observer"]);
    assert_eq!(three.log().matches("cannot record").count(), 1, "{}", three.log());
}

#[test]
fn removing_a_server_updates_the_server_ids_znode_when_the_caller_is_authorized_by_an_ip_acl() {
    let root = TempDir::new().unwrap();
    let one = start_first(&root);
    let admin =
        Client::builder().auth("digest", "super:secret").connect_blocking(&one.client_address()).unwrap();
    let by_ip = Acl::new(Perms::WRITE, "ip", "127.0.0.1");
    let acl = [Acl::world(Perms::READ), by_ip, Acl::new(Perms::WRITE, "auth", "")];
    admin.set_acl("/zookeeper/config", acl).wait().unwrap();
    let _two = join(&root, "two", &one, SUPER_AUTH, &["--observer"]);

    let mut remove = zabra(&["ensemble", "remove", "2", "--yes", "-s", &one.client_address()]);
    let output = output_text(&remove.env_remove("ZABRA_AUTH").output().unwrap());
    assert!(!output.contains("cannot update"), "{output}");
    assert_eq!(admin.get("/zookeeper/server-ids/2").wait().unwrap().1.version, 1, "{output}");
}

#[test]
fn server_validates_its_config_before_joining_and_does_not_require_init_limit_or_sync_limit() {
    let root = TempDir::new().unwrap();
    let one = start_first(&root);
    let mut two = Server::new(&root, "two");
    let command = |extra: &str| {
        let (dir, port) = (two.dir.display(), two.client_port);
        let text = format!(
            "dataDir={dir}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n{extra}\n"
        );
        fs::write(two.config(), text).unwrap();
        let address = format!("127.0.0.1:{}:{}", free_port().unwrap(), free_port().unwrap());
        let mut command = zabra(&["server", "--join", &one.client_address(), "--address", &address]);
        command.arg(two.config());
        command
    };
    for (extra, named) in [
        ("initLimit=0", "initLimit"),
        ("tickTime=soon", "tickTime"),
        (
            "sslQuorum=true\nssl.quorum.keyStore.location=missing.p12\nssl.quorum.trustStore.location=missing.p12",
            "missing.p12",
        ),
    ] {
        let output = command(extra).output().unwrap();
        assert!(!output.status.success() && output_text(&output).contains(named), "{}", output_text(&output));
        let members = output_text(
            &zabra(&["shell", "-s", &one.client_address(), "get", "/zookeeper/config"]).output().unwrap(),
        );
        assert!(members.contains("server.1=") && !members.contains("server.2="), "{extra}: {members}");
    }
    let valid = command("");
    two.run(valid);
    two.wait_until("the server has joined", || two.dir.join("joined").exists());
    assert_eq!(voters(&one), [1, 2]);
}

#[test]
fn status_does_not_count_a_stopped_observer_as_a_voter() {
    let root = TempDir::new().unwrap();
    let one = start_first(&root);
    let two = join(&root, "two", &one, SUPER_AUTH, &[]);
    let mut observer = join(&root, "observer", &one, SUPER_AUTH, &["--observer"]);
    observer.kill();
    let servers = [&one, &two, &observer].map(Server::client_address).join(",");
    one.wait_until("both voters are up", || {
        output_text(&zabra(&["status", &servers]).output().unwrap()).contains("2 of 2 voters are up")
    });
}
