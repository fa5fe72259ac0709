//! Session tests against real servers: Zabra, and Apache ZooKeeper if it is installed.

mod against;
mod breaking;
mod endings;
mod life;
mod servers;

use against::Server;
use zabra_testkit::ZooKeeperInstall;

/// Generates tests from a list of test functions: one test per function, each with its own Zabra server, and
/// a single test that runs all functions against one ZooKeeper server.
macro_rules! bodies {
    ($($module:ident :: $body:ident),* $(,)?) => {
        mod zabra {
            $(
                #[tokio::test(flavor = "multi_thread")]
                async fn $body() {
                    super::$module::$body(&mut super::Server::zabra().await).await;
                }
            )*
        }

        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "needs ZooKeeper"]
        async fn zookeeper() {
            let zookeeper = ZooKeeperInstall::require();
            let mut server = Server::zookeeper(&zookeeper).await;
            $(
                // Print the test function's name, so that a failure shows which one was running.
                println!("{}", stringify!($body));
                server.move_to(stringify!($body)).await;
                $module::$body(&mut server).await;
            )*
        }
    };
}

bodies! {
    life::requests_are_answered_in_order,
    life::session_and_watches_survive_a_server_restart,
    endings::expired_session_is_replaced_by_a_new_one,
    endings::expiry_without_renewal_shuts_down_the_client,
    endings::detached_session_can_be_resumed,
    endings::dropping_the_last_clone_closes_the_session,
    endings::credentials_are_resent_after_reconnect,
    endings::rejected_credentials_shut_down_the_client,
    endings::dropped_futures_do_not_affect_other_requests,
}
