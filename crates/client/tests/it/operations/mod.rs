//! Tests of every operation. The same test bodies run against both ZooKeeper and Zabra, and must behave
//! identically.

mod auth;
mod corrupt_replies;
mod failing;
mod failover;
mod listings;
mod members;
mod multi;
mod nodes;
mod proxy;
mod walks;
mod watching;

use std::time::Duration;
use zabra_client::Client;
use zabra_testkit::{JvmOptions, ServerSpec, ZooKeeperInstall};

/// Generates tests from a list of test functions: one test per function against Zabra, and a single test that
/// runs all functions against ZooKeeper. Each function gets its own chroot.
macro_rules! bodies {
    ($($module:ident :: $body:ident),* $(,)?) => {
        mod zabra {
            $(
                #[tokio::test]
                async fn $body() {
                    let server = super::zabra_server().await;
                    let client = super::connect(&server.connect_string()).await;
                    super::$module::$body(super::test_chroot(&client, stringify!($body)).await).await;
                    client.close().await.unwrap();
                }
            )*
        }

        #[tokio::test]
        #[ignore = "needs ZooKeeper"]
        async fn zookeeper() {
            let zookeeper = ZooKeeperInstall::require();
            let spec = ServerSpec::new(zookeeper.program(&JvmOptions::small()))
                .with("extendedTypesEnabled", "true")
                .with_property("zookeeper.extendedTypesEnabled", "true");
            let server = tokio::task::spawn_blocking(move || spec.start()).await.unwrap().unwrap();
            let client = connect(&server.addr().to_string()).await;
            $(
                // Print the test function's name, so that a failure shows which one was running.
                println!("{}", stringify!($body));
                $module::$body(test_chroot(&client, stringify!($body)).await).await;
            )*
            client.close().await.unwrap();
        }
    };
}

bodies! {
    nodes::create_makes_every_kind_of_node,
    nodes::null_is_not_empty,
    nodes::versions_are_checked,
    nodes::children_are_listed_sorted,
    nodes::deleting_needs_an_empty_node,
    nodes::bad_arguments_are_not_sent,
    nodes::acls_are_enforced,
    nodes::protected_nodes_have_curators_prefix,
    nodes::parents_are_created_on_demand,
    nodes::ephemerals_whoami_and_config_are_readable,
    listings::listings_agree_with_single_reads,
    listings::unreadable_children_do_not_fail_a_listing,
    listings::listings_set_watches,
    listings::forged_offer_of_listings_is_ignored,
    multi::transaction_is_applied_atomically,
    multi::rejected_transaction_names_the_failing_operation,
    multi::read_many_returns_independent_results,
    multi::subtrees_are_deleted,
    multi::requests_are_executed_in_the_order_they_are_sent,
    multi::chroots_nest,
    // Test tags: slow
    walks::walk_agrees_with_single_reads,
    walks::walk_leaves_out_what_is_below_an_unreadable_node,
    watching::a_watch_fires_once,
    watching::exists_watch_fires_on_create_and_delete,
    watching::children_are_watched,
    watching::watch_event_arrives_before_the_write_reply,
    watching::persistent_watches_fire_repeatedly,
    watching::recursive_watches_see_everything_below,
    watching::a_dropped_stream_is_removed_at_the_server,
    watching::removed_watches_receive_a_removed_event,
    auth::digest_auth_grants_access,
}

/// Starts a Zabra server with TTL nodes enabled, matching the ZooKeeper server's configuration.
async fn zabra_server() -> zabra_embedded::Server {
    zabra_embedded::Server::builder().set("extendedTypesEnabled", "true").start().await.unwrap()
}

/// Connects a client with bounded timeouts.
pub(crate) async fn connect(servers: &str) -> Client {
    Client::builder()
        .session_timeout(Duration::from_secs(10))
        .connect_within(Duration::from_secs(20))
        .connect(servers)
        .await
        .unwrap()
}

/// Creates a node for one test function and returns a client chrooted to it.
async fn test_chroot(client: &Client, name: &str) -> Client {
    let root = format!("/{name}");
    client.ensure_path(&root).await.unwrap();
    client.chroot(&root).unwrap()
}
