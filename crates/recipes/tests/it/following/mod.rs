//! Tests of the recipes that watch or maintain nodes, while connections break, sessions expire and servers
//! are killed. The same test functions run against both ZooKeeper and Zabra, and must behave identically.

mod blocking;
mod cache;
mod configuration;
mod discovery;
mod ensemble;
mod membership;
mod persistent;

use crate::support::{AnyServer, World};

/// Generates tests from a list of async test functions. Each function becomes a test with its own Zabra
/// server. One additional test runs all the functions against a single ZooKeeper server.
macro_rules! bodies {
    ($($module:ident :: $body:ident),* $(,)?) => {
        mod zabra {
            $(
                #[tokio::test]
                async fn $body() {
                    let server = super::AnyServer::zabra().await;
                    super::$module::$body(&super::World::new(&server, stringify!($body))).await;
                }
            )*
        }

        #[tokio::test]
        #[ignore = "needs ZooKeeper"]
        async fn zookeeper() {
            let server = AnyServer::zookeeper().await;
            $(
                // Printed so that a failure shows which test function was running.
                println!("{}", stringify!($body));
                $module::$body(&World::new(&server, stringify!($body))).await;
            )*
        }
    };
}

bodies! {
    cache::tree_cache_loads_and_tracks_changes,
    cache::node_and_children_caches_ignore_other_nodes,
    cache::cache_reports_missed_changes_after_reconnect,
    cache::cache_converges_despite_repeated_connection_loss,
    cache::cache_survives_session_expiry,
    cache::cache_and_node_recover_despite_short_connect_within,
    cache::cache_closes_with_its_client,
    cache::a_dropped_cache_leaves_no_watch_behind,
    cache::unreadable_node_is_reported_and_the_rest_cached,
    cache::many_nodes_are_read_in_a_pipeline,
    configuration::configuration_changes_reach_all_readers,
    configuration::concurrent_updates_survive_connection_loss,
    configuration::configuration_survives_expiry_and_restart,
    configuration::history_records_values_and_prunes_the_oldest,
    discovery::instances_are_stored_as_json_nodes,
    discovery::registrations_survive_expiry_and_a_restart,
    discovery::restarted_process_replaces_its_old_registration,
    discovery::provider_balances_across_available_instances,
    discovery::sticky_and_round_robin_follow_the_instances,
    membership::members_see_joins_payload_changes_and_leaves,
    membership::party_nodes_match_kazoo,
    persistent::deleted_node_is_recreated_in_every_mode,
    persistent::node_keeps_its_data_across_expiry_and_restart,
    persistent::node_of_another_session_is_awaited_or_taken_over,
    persistent::an_existing_persistent_node_is_given_the_data,
    persistent::persistent_node_reports_rejections,
    persistent::persistent_node_closes_with_its_client,
    persistent::close_deletes_a_node_recreated_after_expiry,
    persistent::random_faults_neither_duplicate_nor_leak_a_node,
    persistent::ttl_node_expires_once_refreshing_stops,
}
