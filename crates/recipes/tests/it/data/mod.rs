//! Tests of queues, counters, shared values and barriers against ZooKeeper and Zabra. They check the znodes
//! written, and that nothing is lost or duplicated when connections break, sessions expire and servers are
//! killed.

mod atomic;
mod barrier;
mod blocking;
mod cuts;
mod ensemble;
mod golden;
mod kazoo;
mod outcomes;
mod queue;
mod shared;

use std::sync::Arc;

use crate::support::{AnyServer, World, soon};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

/// Generates tests from a list of async test functions. Each function becomes a test with its own Zabra
/// server. One additional test runs all the functions against a single ZooKeeper server.
macro_rules! bodies {
    ($($module:ident :: $body:ident),* $(,)?) => {
        mod zabra {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $body() {
                    let server = super::AnyServer::zabra().await;
                    let body = super::$module::$body(super::World::new(&server, stringify!($body)).into());
                    super::soon(stringify!($body), body).await;
                }
            )*
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs ZooKeeper"]
        async fn zookeeper() {
            let server = AnyServer::zookeeper().await;
            $(
                // Printed so that a failure shows which test function was running.
                println!("{}", stringify!($body));
                soon(stringify!($body), $module::$body(World::new(&server, stringify!($body)).into())).await;
            )*
        }
    };
}

bodies! {
    golden::znodes_match_curator,
    golden::items_from_curator_are_taken_in_order,
    queue::a_waiting_consumer_is_woken,
    queue::unrelated_children_are_ignored,
    queue::invalid_message_is_removed_and_returned_in_the_error,
    queue::a_dropped_take_loses_nothing,
    queue::claimed_item_is_unavailable_to_other_consumers,
    queue::item_of_an_expired_session_is_redelivered,
    queue::requeue_from_requeues_the_rest_of_a_message,
    queue::higher_priority_item_is_taken_first,
    queue::delayed_items_are_taken_only_when_due,
    queue::items_are_removed_by_id,
    queue::full_queue_blocks_producers,
    queue::background_puts_keep_their_order_and_are_flushed,
    queue::failed_items_are_handled_again_or_deleted,
    queue::simple_queue_recreates_its_deleted_container,
    queue::a_consumer_that_is_stopped_loses_nothing,
    queue::recipes_create_nodes_with_the_default_acl,
    cuts::receipts_take_each_item_once_despite_connection_loss,
    cuts::lock_path_handles_each_item_once_despite_connection_loss,
    cuts::lock_path_loses_no_item_on_kills_and_expiry,
    cuts::plain_queue_reports_unknown_outcomes,
    cuts::receipts_count_each_increment_once_despite_connection_loss,
    cuts::increments_without_receipts_are_never_counted_twice,
    cuts::shared_receipt_causes_no_duplicates,
    atomic::atomic_integer_supports_every_update,
    atomic::compare_and_set_fails_on_a_missing_node,
    atomic::non_numeric_data_is_rejected,
    atomic::concurrent_increments_are_counted_exactly,
    atomic::contended_updates_are_promoted_to_a_lock,
    atomic::blocks_of_numbers_are_unique,
    barrier::removing_a_barrier_releases_all_waiters,
    barrier::barrier_wait_survives_session_expiry,
    barrier::double_barrier_members_enter_and_leave_together,
    barrier::double_barrier_survives_connection_loss,
    barrier::enter_within_withdraws_on_timeout,
    barrier::expired_member_fails_and_does_not_block_others,
    shared::shared_value_changes_reach_all_handles,
    shared::a_value_is_set_only_if_it_is_unchanged,
    shared::shared_value_survives_connection_loss_expiry_and_deletion,
    shared::shared_count_is_exact_under_contention,
    kazoo::kazoo_counters_are_stored_as_text,
    kazoo::kazoo_queue_orders_entries_by_priority,
    kazoo::locking_queue_creates_a_lock_node_per_claimed_item,
}

/// Spawns a task that repeatedly breaks all client connections. `progress` counts completed operations, and
/// `every` is the number of operations between two breaks.
fn cut_connections_every(world: &Arc<World>, progress: &Arc<Semaphore>, every: u32) -> JoinHandle<()> {
    let (world, progress) = (Arc::clone(world), Arc::clone(progress));
    tokio::spawn(async move {
        loop {
            progress.acquire_many(every).await.unwrap().forget();
            world.cut_all().await;
        }
    })
}
