//! Tests of persistent nodes.

use std::time::Duration;

use zabra_client::{Acl, Client, CreateMode, Perms, RetryPolicy};
use zabra_embedded::Server;
use zabra_recipes::Error;
use zabra_recipes::discovery::{Discovery, ServiceInstance, ServiceType};
use zabra_recipes::persistent::{NodeState, PersistentNode, PersistentTtlNode};
use zabra_testkit::eventually_async;

use crate::support::{Wire, World, soon};

async fn text(client: &Client, path: &str) -> Option<String> {
    let data = client.get(path).await.ok().map(|(data, _)| data);
    data.map(|data| String::from_utf8_lossy(&data).into_owned())
}

pub(crate) async fn deleted_node_is_recreated_in_every_mode(world: &World) {
    let client = world.client().await;
    for (mode, protected) in [
        (CreateMode::Persistent, false),
        (CreateMode::Ephemeral, false),
        (CreateMode::Ephemeral, true),
        (CreateMode::PersistentSequential, false),
        (CreateMode::EphemeralSequential, true),
        (CreateMode::Container, false),
        (CreateMode::PersistentWithTtl, false),
        (CreateMode::PersistentSequentialWithTtl, false),
    ] {
        let mut node = PersistentNode::builder(&client, "/deep/down/node", "data").mode(mode);
        if mode.is_ttl() {
            node = node.ttl(Duration::from_secs(100));
        }
        if protected {
            node = node.protected();
        }
        let node = soon("the node", node.create()).await.unwrap();
        let path = node.path().unwrap();
        let name = path.strip_prefix("/deep/down/").unwrap();
        assert_eq!(
            (name.starts_with("_c_"), name.ends_with("node")),
            (protected, !mode.is_sequential()),
            "{mode:?}"
        );
        let NodeState::InPlace { czxid, .. } = node.state() else { panic!("{:?}", node.state()) };

        let mut states = node.states();
        client.delete(&path).await.unwrap();
        soon("another node", async {
            while !matches!(states.next().await, NodeState::InPlace { czxid: another, .. } if another != czxid) {}
        })
        .await;
        assert_eq!(node.path().as_deref(), Some(&*path), "{mode:?}");
        let (data, stat) = client.get(&path).await.unwrap();
        assert_eq!((&*data, stat.ephemeral_owner != 0), (&b"data"[..], mode.is_ephemeral()), "{mode:?}");
        soon("the end", node.close()).await.unwrap();
        assert_eq!(client.exists(&path).await.unwrap(), None, "{mode:?}");
    }
    // The parents are containers, which the server deletes some time after their last child.
    let left = client.children("/deep/down").await;
    assert!(left.as_ref().map_or_else(|error| error.is_no_node(), |names| names.is_empty()), "{left:?}");
}

pub(crate) async fn node_keeps_its_data_across_expiry_and_restart(world: &World) {
    let keeper = world.client().await;
    let other = world.client().await;
    let node = soon("the node", PersistentNode::builder(&keeper, "/n", "1").create()).await.unwrap();
    let first = keeper.session_id();

    world.expire(first).await;
    soon("the node of the next session", async {
        while other.exists("/n").await.unwrap().is_none_or(|stat| stat.ephemeral_owner == first.raw()) {
            tokio::task::yield_now().await;
        }
    })
    .await;
    soon("the data", node.set_data("2")).await.unwrap();
    assert_eq!((text(&other, "/n").await.as_deref(), &*node.data()), (Some("2"), &b"2"[..]));

    world.kill().await;
    eventually_async("doubt", async || matches!(node.state(), NodeState::InDoubt { .. })).await;
    let set = node.set_data("3");
    let (written, ()) = soon("the restart", async { tokio::join!(set, world.restart()) }).await;
    written.unwrap();
    soon("in place", node.in_place()).await.unwrap();
    let reader = world.client().await;
    assert_eq!(text(&reader, "/n").await.as_deref(), Some("3"));
    assert_eq!(reader.exists("/n").await.unwrap().unwrap().ephemeral_owner, keeper.session_id().raw());
}

pub(crate) async fn node_of_another_session_is_awaited_or_taken_over(world: &World) {
    let (one, two) = (world.client().await, world.client().await);
    let first = soon("the first", PersistentNode::builder(&one, "/n", "one").create()).await.unwrap();
    let second = PersistentNode::builder(&two, "/n", "two").start().unwrap();
    eventually_async("waiting", async || matches!(second.state(), NodeState::Waiting { .. })).await;
    assert_eq!(text(&two, "/n").await.as_deref(), Some("one"));
    first.leave().await;
    one.close().await.unwrap();
    soon("the second", second.in_place()).await.unwrap();
    assert_eq!(text(&two, "/n").await.as_deref(), Some("two"));

    let three = world.client().await;
    let third = PersistentNode::builder(&three, "/n", "three").take_over();
    let third = soon("the third", third.create()).await.unwrap();
    assert_eq!(text(&three, "/n").await.as_deref(), Some("three"));
    eventually_async("the second waits", async || matches!(second.state(), NodeState::Waiting { .. })).await;
    // Closing must not delete another session's node.
    soon("the end", second.close()).await.unwrap();
    assert!(three.exists("/n").await.unwrap().is_some());
    drop(third);
    soon("the deletion", async {
        while three.exists("/n").await.unwrap().is_some() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

pub(crate) async fn an_existing_persistent_node_is_given_the_data(world: &World) {
    let client = world.client().await;
    client.create("/n", "old").await.unwrap();
    let node = PersistentNode::builder(&client, "/n", "new").mode(CreateMode::Persistent);
    let node = soon("the node", node.create()).await.unwrap();
    assert_eq!(text(&client, "/n").await.as_deref(), Some("new"));
    node.leave().await;
    assert!(client.exists("/n").await.unwrap().is_some());
}

pub(crate) async fn persistent_node_reports_rejections(world: &World) {
    let client = world.client().await;
    let read_only = [Acl::world(Perms::READ)];
    client.create("/closed", "").acl(read_only).await.unwrap();
    let refused = soon("the refusal", PersistentNode::builder(&client, "/closed/n", "").create()).await;
    assert!(matches!(refused, Err(Error::Client(error)) if error.is_no_auth()));
    let orphan = PersistentNode::builder(&client, "/no/parent", "").without_parents().create();
    assert!(matches!(soon("the refusal", orphan).await, Err(Error::Client(error)) if error.is_no_node()));
    assert!(matches!(PersistentNode::builder(&client, "no/path", "").start(), Err(Error::BadPath { .. })));
    let no_ttl = PersistentNode::builder(&client, "/n", "").mode(CreateMode::PersistentWithTtl).start();
    assert!(matches!(no_ttl, Err(Error::BadArgument(_))));
}

pub(crate) async fn persistent_node_closes_with_its_client(world: &World) {
    let client = world.client().await;
    let node = soon("the node", PersistentNode::builder(&client, "/n", "").create()).await.unwrap();
    let kept = PersistentNode::builder(&client, "/kept", "").mode(CreateMode::Persistent);
    let kept = soon("the node", kept.create()).await.unwrap();
    client.close().await.unwrap();
    eventually_async("the end", async || node.state() == NodeState::Closed).await;
    assert!(
        matches!(soon("the end", kept.close()).await, Err(Error::Closed)),
        "a persistent node cannot be deleted after its client is closed"
    );
    assert!(matches!(node.set_data("").await, Err(Error::Closed)));
    soon("the end", node.close()).await.unwrap();
}

pub(crate) async fn ttl_node_expires_once_refreshing_stops(world: &World) {
    let client = world.client().await;
    let node = PersistentTtlNode::builder(&client, "/ttl/node", Duration::from_millis(400), "data");
    let node = soon("the node", node.create()).await.unwrap();
    // Wait until the child has been refreshed three times, which takes longer than its TTL.
    soon("refreshing", async {
        while client.exists("/ttl/node/touch").await.unwrap().is_none_or(|stat| stat.version < 3) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    let stat = client.exists("/ttl/node").await.unwrap().unwrap();
    assert_eq!((stat.version, stat.num_children), (0, 1));
    drop(node);
    soon("the end", async {
        while client.exists("/ttl/node").await.unwrap().is_some() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

pub(crate) async fn close_deletes_a_node_recreated_after_expiry(world: &World) {
    let client = world.client().await;
    let node = soon("the node", PersistentNode::builder(&client, "/n", "").create()).await.unwrap();
    let expired = client.session_id();
    world.expire(expired).await;
    soon("the node of the next session", async {
        while client
            .exists("/n")
            .await
            .ok()
            .flatten()
            .is_none_or(|stat| stat.ephemeral_owner == expired.raw())
        {
            tokio::task::yield_now().await;
        }
    })
    .await;
    soon("the end", node.close()).await.unwrap();
    assert_eq!(client.exists("/n").await.unwrap(), None);
}

pub(crate) async fn random_faults_neither_duplicate_nor_leak_a_node(world: &World) {
    let (keeping, other) = (world.client().await, world.client().await);
    for (round, mode) in
        [CreateMode::Ephemeral, CreateMode::EphemeralSequential, CreateMode::EphemeralSequential]
            .into_iter()
            .cycle()
            .take(zabra_testkit::rounds(6))
            .enumerate()
    {
        // Every third iteration uses a service registration, whose node is sequential but has no `_c_<uuid>-`
        // name prefix.
        let parent = format!("/round-{round}/web");
        other.ensure_path(&parent).await.unwrap();
        let node = PersistentNode::builder(&keeping, format!("{parent}/node-"), "data").mode(mode);
        let node = if mode.is_sequential() { node.protected() } else { node };
        let discovery = Discovery::new(&keeping, format!("/round-{round}")).unwrap();
        let instance = ServiceInstance::new("web").service_type(ServiceType::DynamicSequential);
        let mut rng = fastrand::Rng::with_seed(round as u64);
        let faults = async {
            for _ in 0..12 {
                match rng.u8(..6) {
                    0 => world.expire(keeping.session_id()).await,
                    1 => {
                        for name in other.children(&parent).await.unwrap_or_default() {
                            // The delete may fail because the node or the connection is gone.
                            let _ = other.delete(format!("{parent}/{name}")).send().await;
                        }
                    }
                    _ => world.cut(keeping.session_id()).await,
                }
                tokio::time::sleep(Duration::from_micros(rng.u64(..8_000))).await;
            }
        };
        let names = || async { soon("the names", other.children(&parent).send()).await.unwrap() };
        if round % 3 == 2 {
            let (registration, ()) = tokio::join!(discovery.register(instance), faults);
            let registration = registration.unwrap();
            soon("one node", async { while names().await.len() != 1 {} }).await;
            eventually_async("in place", async || matches!(registration.state(), NodeState::InPlace { .. }))
                .await;
            assert_eq!(names().await.len(), 1);
            soon("the end", registration.unregister()).await.unwrap();
        } else {
            let node = node.start().unwrap();
            faults.await;
            soon("one node", async { while names().await.len() != 1 {} }).await;
            eventually_async("in place", async || matches!(node.state(), NodeState::InPlace { .. })).await;
            assert_eq!(names().await.len(), 1);
            soon("the end", node.close()).await.unwrap();
        }
        assert_eq!(names().await, [""; 0], "round {round}");
    }
}

/// An upper bound on the number of server replies that a newly started `PersistentNode` needs before it
/// reports that its znode exists.
const REPLIES_MAX: u32 = 8;

#[tokio::test]
async fn persistent_node_reports_the_in_doubt_state_if_the_connection_breaks_during_a_request() {
    let server = Server::start().await.unwrap();
    let wire = Wire::healthy();
    let keeper = soon("a session", wire.client(Client::builder(), &server)).await;
    let other = soon("a session", Client::connect(&server.connect_string())).await.unwrap();
    let node = soon("the node", PersistentNode::builder(&keeper, "/n", "1").create()).await.unwrap();

    // The watch event arrives, and the reply to the `exists` that follows it is lost.
    wire.break_after(1);
    other.set("/n", "2").await.unwrap();
    eventually_async("doubt", async || matches!(node.state(), NodeState::InDoubt { .. })).await;
    wire.repair();
    eventually_async("in place", async || matches!(node.state(), NodeState::InPlace { .. })).await;
}

// Test tags: slow
#[tokio::test]
async fn lost_reply_neither_duplicates_nor_leaks_a_persistent_node() {
    let server = Server::start().await.unwrap();
    let wire = Wire::healthy();
    let patient = soon("a session", wire.client(Client::builder(), &server)).await;
    // The result must be the same whether or not the client retries.
    let no_retries = patient.retrying(RetryPolicy::none());
    let hosts = server.connect_string();
    let other = soon("a session", Client::connect(&hosts)).await.unwrap();
    other.ensure_path("/base/nodes").await.unwrap();
    other.ensure_path("/base/web").await.unwrap();
    let mut lost = [0; 2];
    for (numbered, keeping) in
        [(false, &patient), (true, &patient), (false, &no_retries), (true, &no_retries)]
    {
        let discovery = Discovery::new(keeping, "/base").unwrap();
        for answers in 0..REPLIES_MAX {
            let parent = if numbered { "/base/web" } else { "/base/nodes" };
            let names = || async { soon("the names", other.children(parent).send()).await.unwrap() };
            wire.lose_after(answers);
            if numbered {
                // The registration's node is sequential and has no `_c_<uuid>-` prefix, so after a lost reply
                // it is found by the instance id.
                let instance = ServiceInstance::new("web").service_type(ServiceType::DynamicSequential);
                let registration = soon("a registration", discovery.register(instance)).await.unwrap();
                lost[0] += usize::from(wire.has_lost());
                eventually_async("in place", async || {
                    matches!(registration.state(), NodeState::InPlace { .. })
                })
                .await;
                assert_eq!(names().await.len(), 1, "after {answers} answers");
                wire.lose_after(answers);
                soon("the end", registration.unregister()).await.unwrap();
            } else {
                let node = PersistentNode::builder(keeping, format!("{parent}/n-"), "");
                let node = node.mode(CreateMode::PersistentSequential).protected().create();
                let node = soon("a node", node).await.unwrap();
                lost[0] += usize::from(wire.has_lost());
                eventually_async("in place", async || matches!(node.state(), NodeState::InPlace { .. }))
                    .await;
                assert_eq!(names().await.len(), 1, "after {answers} answers");
                wire.lose_after(answers);
                soon("the end", node.close()).await.unwrap();
            }
            lost[1] += usize::from(wire.has_lost());
            assert_eq!(names().await, [""; 0], "after {answers} answers");
        }
    }
    assert!(
        lost[0] >= 4 && lost[1] >= 2,
        "only {lost:?} replies were lost, too few for the test to be meaningful"
    );
}
