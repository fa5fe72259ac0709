//! Repeats the tests of the keys that a reload applies, on servers that got those keys from a reload.

use crate::keys::test_server::with_reloaded_keys;
use crate::keys::{access, limits, rules, sessions, storage, throttles};

macro_rules! after_a_reload {
    ($($module:ident::$test:ident,)*) => {$(
        #[test]
        fn $test() {
            with_reloaded_keys($module::$test);
        }
    )*};
}

after_a_reload! {
    access::client_authenticated_as_the_super_user_can_read_a_node_despite_its_acl,
    access::enforce_auth_rejects_unauthenticated_clients,
    limits::max_client_cnxns_limits_connections_per_address,
    limits::max_cnxns_limits_total_connections,
    limits::connection_is_rejected_when_throttle_has_no_tokens_left,
    limits::connection_throttle_regains_tokens_over_time,
    limits::resuming_a_session_costs_fewer_throttle_tokens_than_creating_one,
    limits::drop_probability_rises_when_the_connection_throttle_stays_empty_past_its_freeze_time,
    rules::no_write_is_paced_when_pacing_is_off,
    sessions::session_timeout_is_clamped_to_the_configured_minimum_and_maximum,
    storage::reaching_snap_count_triggers_snapshot_and_new_log_file,
    storage::snapshot_is_taken_when_the_log_reaches_the_snap_size_limit,
    storage::autopurge_keeps_the_newest_snapshots,
    throttles::requests_are_delayed_when_the_request_throttle_is_at_its_limit,
    throttles::request_is_rejected_if_it_waits_longer_than_the_throttled_op_wait_time,
    throttles::throttled_requests_from_closed_connections_are_dropped_if_drop_stale_is_enabled,
    throttles::total_size_of_large_requests_is_limited_across_all_clients,
    throttles::clients_with_pending_requests_are_paused_when_the_global_outstanding_limit_is_reached,
}
