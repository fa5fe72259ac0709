//! `zabra namespace`.
//!
//! Test tags: slow

use std::thread;

use serde_json::{Value, json};
use tempfile::TempDir;
use zabra_auth::DigestAlgorithm;
use zabra_proto::OpCode;
use zabra_testkit::{RawRequest, eventually};

use super::rig::{
    AUDIT, EPHEMERAL, NO_AUTH, PAY, SHOP, SUPER, Team, assert_has, create_pay, ensemble, identity, listed,
    spec, zabra, zabra_as,
};

/// Returns a digest identity as the command shows it.
fn shown(login: &str) -> String {
    let identity = identity(login);
    format!("{}...", &identity[..identity.rfind(':').unwrap() + 7])
}

#[test]
fn bad_definitions_name_their_cause_and_change_nothing() {
    let server = spec().with("audit.enable", "true").start().unwrap();
    let address = server.addr();
    create_pay(address, "--path /teams/pay/");
    assert_eq!(Team::connect(address, PAY).err(&RawRequest::create("/lock", b"", EPHEMERAL)), 0);
    let before = zabra(address, "namespace ls --json").unwrap();
    let other_hash = DigestAlgorithm::Sha256.identity(SHOP);
    for (words, cause) in [
        ("create pay --path /other", "already exists"),
        ("create b --path /teams/pay", "overlaps the namespace pay"),
        ("create b --path /teams/pay/b", "overlaps the namespace pay"),
        ("create teams --dry-run", "overlaps the namespace pay"),
        ("create b --path /", "all clients need /"),
        ("create zookeeper", "outside /zookeeper"),
        ("create b --path b", "must start with /"),
        ("create /b", "not a valid name"),
        ("create lock", "ephemeral"),
        ("create b --znodes 0", "limit of 0"),
        ("create b --bytes lots", "such as 200M"),
        ("create b --member b", "SCHEME:ID"),
        ("create b --member=", "SCHEME:ID"),
        ("create b --member b:hunter2", "scheme \"b\""),
        ("create b --member digest:b:hunter2", "zabra digest"),
        (
            &format!("create b --member b:hunter2->{}", &identity("b:hunter2")["digest:".len()..]),
            "digest:USER:HASH",
        ),
        ("create b --member digest:b", "zabra digest"),
        (&format!("create b --member digest:{other_hash}"), "--algorithm SHA1"),
        ("create b --member sasl:b", "configure the provider"),
        ("create b --member ip:10.0.0.300", "scheme ip is not valid"),
        ("create b --member ip:10.0.0.1:r", "make it a reader"),
        ("create b --member ip:10.0.0.1 --reader ip:10.0.0.1", "given twice"),
        (&format!("create b -s {address}/teams"), "chroot"),
        ("set pay", "--member"),
        ("set pay --znodes 5 --remove ip:10.0.0.1", "matches no identity"),
        ("set pay --remove b:hunter2", "matches no identity"),
        ("set b --znodes 5", "no namespace named \"b\""),
        ("ls b", "no namespace named \"b\""),
        ("rm b --yes", "no namespace named \"b\""),
        ("rm pay", "--yes"),
    ] {
        let error = zabra(address, &format!("namespace {words}")).unwrap_err();
        assert!(error.contains(cause) && !error.contains("hunter2"), "{words}: {error}");
    }
    for words in ["ls", "create b", "set pay --znodes unlimited", "rm pay --yes"] {
        let error = zabra_as(PAY, &address.to_string(), &format!("namespace {words}")).unwrap_err();
        assert_has(&error, &["super user"]);
    }
    assert_eq!(zabra(address, "namespace ls --json").unwrap(), before);
    let log = server.log_tail(usize::MAX);
    assert_has(
        &log,
        &["operation=createNamespace", "pay path=/teams/pay member=digest:pay reader=digest:audit"],
    );
    assert!(!log.contains("hunter2") && !log.contains(&identity(PAY)["digest:pay:".len()..]), "{log}");
}

#[test]
fn set_changes_only_what_it_names() {
    let server = spec().start().unwrap();
    let address = server.addr();
    let set = |words: &str| zabra(address, &format!("namespace set pay {words} -s {address}/pay"));
    let roles = || {
        let namespace = listed(address, "pay");
        json!([namespace["members"], namespace["readers"]])
    };
    assert_has(&zabra(address, "namespace list").unwrap(), &["No namespaces."]);
    create_pay(address, "--znodes 10 --bytes 1K");
    let [old, new, audit] = [PAY, "pay:new", AUDIT].map(shown);

    set(&format!("--member {}:cdrwa --member digest:audit --reader IP:10.0.0.0/8:r", identity("pay:new")))
        .unwrap();
    assert_eq!(roles(), json!([[old, new, audit], ["ip:10.0.0.0/8"]]));
    assert_has(&set("--remove digest:pay").unwrap_err(), &["several passwords", &old, &new]);
    set(&format!("--remove {old} --reader {audit} --bytes unlimited")).unwrap();
    assert_eq!(roles(), json!([[new], ["ip:10.0.0.0/8", audit]]));
    set(&format!("--remove digest:pay --member {}", identity(PAY))).unwrap();
    let namespace = listed(address, "pay");
    assert_eq!(
        json!([namespace["members"], namespace["znodesMax"], namespace["bytesMax"]]),
        json!([[old], 10, null])
    );

    assert_eq!(Team::connect(address, PAY).create("/pay/config", b""), 0);
    assert_has(&set("--remove digest:pay --znodes 1").unwrap(), &["has no member", "above the limit of 1"]);
    assert_has(&zabra(address, "namespace ls").unwrap(), &["pay   /pay  2 of 1 (200%)  215 B (unlimited)"]);
    let mut outsider = Team::connect(address, SHOP);
    assert_eq!(outsider.get("/pay/config"), NO_AUTH);
    assert_has(&zabra(address, "namespace ls pay").unwrap(), &[&audit, "1 for access, 0 for size"]);
    assert_has(&zabra(address, "namespace delete pay").unwrap_err(), &["opens /pay to every client"]);
    zabra(address, "namespace delete pay --yes").unwrap();
    assert_eq!(outsider.get("/pay/config"), 0);
}

#[test]
fn missing_ancestors_get_the_acl_of_the_nearest_existing_one() {
    let server = spec().start().unwrap();
    let address = server.addr();
    let mut team = Team::connect(address, PAY);
    assert_eq!(team.create("/open", b""), 0);
    zabra(address, "shell setAcl / world:anyone:r").unwrap();
    let dir = TempDir::new().unwrap();
    let backup = dir.path().join("zk.backup").display().to_string();
    zabra(address, &format!("backup {backup}")).unwrap();
    create_pay(address, "--path /a/b/c");
    zabra(address, "namespace create other --path /open/b/c").unwrap();
    let write =
        |mut team: Team| ["/a/x", "/a/b/x", "/a/b/c/x", "/open/b/x"].map(|path| team.create(path, b""));
    assert_eq!(write(team), [NO_AUTH, NO_AUTH, 0, 0]);
    // A restore creates them again for the namespaces that are newer than its source.
    zabra(address, &format!("restore {backup} --yes")).unwrap();
    assert_eq!(write(Team::connect(address, PAY)), [NO_AUTH, NO_AUTH, 0, 0]);
}

#[test]
fn a_closed_or_missing_top_znode_is_reported() {
    let server = spec().start().unwrap();
    let namespace = |words: &str| zabra(server.addr(), &format!("namespace {words}")).unwrap();
    let shell = |words: &str| zabra(server.addr(), &format!("shell --auth digest:{SUPER} {words}")).unwrap();
    shell(&format!("create /pay x {}:cdrwa,ip:10.0.0.0/8:r", identity(PAY)));
    let create = format!("create pay --member {} --member ip:10.1.0.0/16", identity(PAY));
    assert!(!namespace(&format!("{create} --dry-run")).contains("warning"));
    let (member, warning) = (identity(SHOP), format!("grants nothing to {}. ", shown(SHOP)));
    for words in [&format!("{create} --dry-run"), &create, "set pay"] {
        assert_has(&namespace(&format!("{words} --member {member}")), &[&warning]);
    }
    shell("deleteall /pay");
    for words in ["ls", "ls pay", "set pay --znodes 5"] {
        assert_has(&namespace(words), &["top znode /pay of the namespace pay is missing"]);
    }
    assert_eq!(namespace("rm pay --yes").trim_end(), "Deleted the namespace pay.");
}

#[test]
fn a_change_waits_for_the_ensembles_election_and_names_the_member_that_is_down() {
    let (mut ensemble, [leader, one, other]) = ensemble(spec());
    let address = ensemble.server(one).addr();
    create_pay(address, "");
    ensemble.server_mut(other).kill().unwrap();
    ensemble.server_mut(leader).kill().unwrap();
    eventually("the survivor has no leader", || ensemble.server(one).mode().is_none());
    let change = thread::spawn(move || zabra(address, "namespace set pay --znodes 5"));
    ensemble.server_mut(other).spawn().unwrap();
    assert_has(
        &change.join().unwrap().unwrap(),
        &[&format!("Server {leader} has not answered"), "gets the change when it returns"],
    );
}

#[test]
fn creation_lists_the_locked_out_clients_of_the_whole_ensemble() {
    let (ensemble, ids) = ensemble(spec());
    let [leader, one, other] = ids.map(|id| ensemble.server(id).addr());
    let (mut member, mut owner) = (Team::connect(one, PAY), Team::connect(leader, AUDIT));
    assert_eq!(member.create("/pay", b"data"), 0);
    assert_eq!(owner.err(&RawRequest::create("/pay/lock", b"", EPHEMERAL)), 0);
    let [mut reader, mut watcher, mut bystander] =
        [AUDIT, SHOP, SHOP].map(|login| Team::connect(other, login));
    for team in [&mut member, &mut reader, &mut watcher] {
        assert_eq!(
            [team.get("/pay"), team.err(&RawRequest::read(OpCode::GetChildren, "/pay", true))],
            [0; 2]
        );
    }
    assert_eq!(bystander.err(&RawRequest::create("/payroll", b"", EPHEMERAL)), 0);

    let create =
        format!("namespace create pay --member {} --reader {} --znodes 1", identity(PAY), identity(AUDIT));
    let preview: Value =
        serde_json::from_str(&zabra(one, &format!("{create} --dry-run --json")).unwrap()).unwrap();
    assert_eq!([&preview["namespace"]["znodes"], &preview["namespace"]["bytes"]], [2, 217]);
    let [owner_id, watcher_id] = [&owner, &watcher].map(|team| format!("{:#x}", team.connected.session));
    let clients = preview["lockedOut"].as_array().unwrap();
    let mut found: Vec<_> = clients
        .iter()
        .map(|it| json!([it["ephemerals"], it["watches"], it["session"], it["server"], it["identities"]]))
        .collect();
    found.sort_by_key(Value::to_string);
    assert_eq!(
        found,
        [
            json!([0, 1, watcher_id, ids[2], ["digest:shop"]]),
            json!([1, 0, owner_id, ids[0], ["digest:audit"]])
        ]
    );
    assert_eq!(watcher.get("/pay/lock"), 0);

    assert_has(
        &zabra(one, &create).unwrap(),
        &["are locked out", &owner_id, &watcher_id, "above the limit of 1"],
    );
    assert_eq!(watcher.err(&RawRequest::read(OpCode::GetData, "/pay/lock", false)), NO_AUTH);
    assert_eq!(member.get("/pay/lock"), 0);
}

#[test]
fn concurrent_edits_through_an_ensemble_without_consoles_are_all_kept() {
    let (ensemble, ids) = ensemble(spec().with("admin.console", "false"));
    let addresses = ids.map(|id| ensemble.server(id).addr());
    assert_has(&zabra(addresses[1], "namespace create pay").unwrap(), &["has no member"]);
    thread::scope(|scope| {
        for index in 0..9 {
            let words = format!("namespace set pay --member ip:10.0.0.{index}");
            scope.spawn(move || assert!(!zabra(addresses[index % 3], &words).unwrap().contains("warning")));
        }
    });
    for address in addresses {
        assert_eq!(listed(address, "pay")["members"].as_array().unwrap().len(), 9);
    }
    zabra(addresses[2], "namespace rm pay --yes").unwrap();
    assert_has(&zabra(addresses[1], "namespace ls").unwrap(), &["No namespaces."]);
}
