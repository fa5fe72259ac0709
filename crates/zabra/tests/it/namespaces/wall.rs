//! Who gets into a namespace, on a standalone server and through the followers of an ensemble.

use std::net::SocketAddr;

use zabra_proto::OpCode;
use zabra_testkit::{RawRequest, Shape, eventually};

use super::rig::{
    AUDIT, EPHEMERAL, NO_AUTH, NO_NODE, PAY, SHOP, Team, assert_has, create_pay, ensemble, identity, listed,
    spec, zabra,
};

/// Runs the checks with one address for the administrator, and one for the clients.
fn check_all(admin: SocketAddr, clients: SocketAddr) {
    create_pay(admin, "");
    roles_apply_below_a_chroot(admin, clients);
    rotation_ends_only_the_old_password(admin, clients);
    outsider_cannot_close_a_session(admin, clients);
}

#[test]
fn standalone_server_admits_only_members_and_readers() {
    let server = spec().start().unwrap();
    check_all(server.addr(), server.addr());
}

// Test tags: slow
#[test]
fn followers_of_an_ensemble_admit_only_members_and_readers() {
    let (ensemble, [_, one, other]) = ensemble(spec());
    check_all(ensemble.server(one).addr(), ensemble.server(other).addr());
}

fn roles_apply_below_a_chroot(admin: SocketAddr, clients: SocketAddr) {
    let shell = |login: &str, words: &str| {
        zabra(clients, &format!("shell --auth digest:{login} -s {clients}/pay {words}"))
    };
    shell(PAY, "create /config replicas=3").unwrap();
    assert_has(&shell(AUDIT, "get /config").unwrap(), &["replicas=3"]);
    for (login, words) in [
        (AUDIT, "set /config x"),
        (SHOP, "get /config"),
        (SHOP, "get /missing"),
        (SHOP, "ls /"),
        (SHOP, "create /planted"),
        ("pay:wrong", "delete /config"),
    ] {
        assert_has(&shell(login, words).unwrap_err(), &["Insufficient permission"]);
    }
    let (mut member, mut outsider) = (Team::connect(clients, PAY), Team::connect(clients, SHOP));
    let before = listed(admin, "pay")["refusedAccess"].as_u64().unwrap();
    // The client's server counts a read, and the leader a write.
    assert_eq!([outsider.get("/pay/config"), outsider.create("/pay/planted", b"")], [NO_AUTH; 2]);
    assert_eq!(listed(admin, "pay")["refusedAccess"], before + 2);
    assert_eq!([outsider.create("/payroll", b""), member.get("/pay/planted")], [0, NO_NODE]);
}

fn rotation_ends_only_the_old_password(admin: SocketAddr, clients: SocketAddr) {
    const OLD: &str = "job:old";
    const NEW: &str = "job:new";
    zabra(admin, &format!("namespace set pay --member {}", identity(OLD))).unwrap();
    let [mut stale, mut watcher, mut moving] = [OLD; 3].map(|login| Team::connect(clients, login));
    assert_eq!(stale.err(&RawRequest::create("/pay/stale", b"", EPHEMERAL)), 0);
    assert_eq!(moving.err(&RawRequest::create("/pay/moving", b"", EPHEMERAL)), 0);
    assert_eq!(watcher.err(&RawRequest::path_and_number(OpCode::AddWatch, "/pay", 1)), 0);
    assert_eq!(watcher.err(&RawRequest::read(OpCode::GetData, "/pay/config", true)), 0);
    zabra(admin, &format!("namespace set pay --member {}", identity(NEW))).unwrap();

    // This client is between its handshake and its login when the old password goes.
    let mut moved = moving.resume(clients).unwrap();
    zabra(admin, &format!("namespace set pay --remove {}", identity(OLD))).unwrap();
    let mut member = Team::connect(clients, NEW);
    eventually("the former member's session is closed", || member.get("/pay/stale") == NO_NODE);
    assert!(stale.resume(clients).is_err());
    moved.log_in(NEW);
    assert_eq!(moved.get("/pay/moving"), 0);

    // The removed password takes over a member's session. A second removal shows that the server has looked at it.
    let mut intruder = moved.resume(clients).unwrap();
    intruder.log_in(OLD);
    assert_eq!(intruder.get("/pay/moving"), NO_AUTH);
    zabra(admin, &format!("namespace set pay --member {}", identity("guest:word"))).unwrap();
    let mut guest = Team::connect(clients, "guest:word");
    assert_eq!(guest.err(&RawRequest::create("/pay/guest", b"", EPHEMERAL)), 0);
    zabra(admin, "namespace set pay --remove digest:guest").unwrap();
    eventually("the guest's session is closed", || member.get("/pay/guest") == NO_NODE);
    assert_eq!(member.get("/pay/moving"), 0);

    assert_eq!(member.err(&RawRequest::set_data("/pay/config", Some(b"new"), -1)), 0);
    // An event would come before this reply.
    let xid = watcher.raw.send(&RawRequest::read(OpCode::GetData, "/pay/config", false)).unwrap();
    let reply = watcher.raw.receive_reply(Shape::DataStat).unwrap();
    assert_eq!((reply.xid, reply.err), (xid, NO_AUTH), "{reply:?}");
    assert_eq!(watcher.create("/pay/late", b""), NO_AUTH);
}

fn outsider_cannot_close_a_session(admin: SocketAddr, clients: SocketAddr) {
    let mut owner = Team::connect(admin, PAY);
    assert_eq!(owner.err(&RawRequest::create("/pay/lock", b"", EPHEMERAL)), 0);
    let mut outsider = owner.resume(clients).unwrap();
    outsider.log_in(SHOP);
    assert_eq!(outsider.get("/pay/lock"), NO_AUTH);
    assert_eq!(outsider.err(&RawRequest::bare(OpCode::CloseSession)), NO_AUTH);

    let mut owner = owner.resume(clients).unwrap();
    owner.log_in(PAY);
    assert_eq!(owner.get("/pay/lock"), 0);
    assert_eq!(owner.err(&RawRequest::bare(OpCode::CloseSession)), 0);
    assert_eq!(Team::connect(clients, PAY).get("/pay/lock"), NO_NODE);
}
