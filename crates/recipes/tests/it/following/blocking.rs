//! Tests of the blocking caches, configuration, persistent nodes, membership and discovery.

use std::sync::mpsc;

use zabra_client::blocking::Client;
use zabra_embedded::blocking::Server;
use zabra_recipes::blocking::{Cache, Configuration, Discovery, GroupMember, Members, Party, PersistentNode};
use zabra_recipes::cache::{self, CacheEvent};
use zabra_recipes::discovery::ServiceInstance;
use zabra_recipes::membership::PartyStyle;
use zabra_recipes::persistent::{self, NodeState};

#[test]
fn blocking_versions_of_the_cache_and_configuration_recipes_report_znode_changes() {
    let server = Server::start().unwrap();
    let client = Client::connect(&server.connect_string()).unwrap();
    client.create("/t", "1").wait().unwrap();
    let cache = Cache::load(&client, cache::Cache::tree(&client, "/t")).unwrap();
    assert_eq!(cache.len(), 1);
    let (sender, received) = mpsc::channel();
    cache.call_on_event(move |event| drop(sender.send(event)));
    client.set("/t", "2").wait().unwrap();
    let changed = |event: &CacheEvent| matches!(event, CacheEvent::Changed { new, .. } if &*new.data == b"2");
    assert!(cache.wait_events().any(|event| changed(&event) || matches!(event, CacheEvent::Created(node) if &*node.data == b"2")));
    assert!(received.iter().any(|event| changed(&event)));
    cache.close();
    assert_eq!(received.iter().count(), 0, "closing the cache must end the callbacks");

    let config = Configuration::<String>::open(&client, "/config").unwrap();
    let changes = config.wait_changes();
    config.create(&"a".to_owned()).unwrap();
    assert_eq!(*config.update(|old| format!("{old}b")).unwrap().value, "ab");
    let mut seen = changes.filter_map(|state| state.in_force().map(|value| (*value.value).clone()));
    assert!(seen.any(|value| value == "ab"));
}

#[test]
fn persistent_nodes_group_membership_and_service_discovery_work_through_the_blocking_api() {
    let server = Server::start().unwrap();
    let client = Client::connect(&server.connect_string()).unwrap();
    let node =
        PersistentNode::create(&client, persistent::PersistentNode::builder(&client, "/n", "1")).unwrap();
    let (sender, receiver) = mpsc::channel();
    node.call_on_change(move |state| drop(sender.send(state)));
    node.set_data("2").unwrap();
    assert_eq!(&*client.get("/n").wait().unwrap().0, b"2");
    node.close().unwrap();
    let states: Vec<_> = receiver.iter().collect();
    assert!(
        matches!(&states[..], [NodeState::InPlace { path, .. }, .., NodeState::Closed] if path == "/n"),
        "{states:?}"
    );
    assert_eq!(client.exists("/n").wait().unwrap(), None);

    let member = GroupMember::join(&client, "/group", "a", "x").unwrap();
    assert!(Members::follow(&client, "/group").unwrap().contains("a"));
    member.set_payload("y").unwrap();
    member.leave().unwrap();
    let party = Party::new(&client, "/party", PartyStyle::Data);
    let guest = party.join("me").unwrap();
    assert_eq!(party.members().unwrap(), ["me"]);
    guest.leave().unwrap();
    assert_eq!(party.size().unwrap(), 0);

    let discovery = Discovery::new(&client, "/services").unwrap();
    let cache = discovery.cache("web").unwrap();
    let mut changes = cache.wait_changes();
    let (sender, receiver) = mpsc::channel();
    cache.call_on_change(move |instances| {
        let _ = sender.send(instances.len());
    });
    let web = discovery.register(ServiceInstance::new("web").id("a")).unwrap();
    assert_eq!(changes.next().unwrap().len(), 1);
    let provider = discovery.load(discovery.provider("web")).unwrap();
    assert_eq!(provider.instance().unwrap().id, "a");
    web.update(ServiceInstance::new("web").id("a").port(1)).unwrap();
    assert_eq!(discovery.instance("web", "a").unwrap().unwrap().port, Some(1));
    web.unregister().unwrap();
    assert!(discovery.instances("web").unwrap().is_empty());
    assert_eq!(discovery.services().unwrap(), ["web"]);
    drop((cache, changes));
    let counts: Vec<_> = receiver.iter().collect();
    assert!(counts.contains(&1), "{counts:?}");
    client.close().unwrap();
}
