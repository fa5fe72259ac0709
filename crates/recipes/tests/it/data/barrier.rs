//! Tests of barriers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use zabra_client::Client;
use zabra_recipes::barrier::{Barrier, DoubleBarrier};
use zabra_recipes::{Error, Loss};

use crate::data::cut_connections_every;
use crate::support::World;

pub(crate) async fn removing_a_barrier_releases_all_waiters(world: Arc<World>) {
    let gate = Barrier::new(&world.client().await, "/deep/gate");
    gate.wait().await.unwrap();
    gate.set().await.unwrap();
    gate.set().await.unwrap();
    assert!(gate.is_set().await.unwrap());
    assert!(!gate.wait_within(Duration::ZERO).await.unwrap());
    let mut waiting = JoinSet::new();
    for _ in 0..5 {
        let gate = Barrier::new(&world.client().await, "/deep/gate");
        waiting.spawn(async move { gate.wait().await.unwrap() });
    }
    let (sender, opened) = oneshot::channel();
    let waiter = gate.when_open(move |open| sender.send(open).unwrap());
    world.cut_all().await;
    assert!(gate.remove().await.unwrap());
    assert!(!gate.remove().await.unwrap());
    waiting.join_all().await;
    opened.await.unwrap().unwrap();
    drop(waiter);
}

pub(crate) async fn barrier_wait_survives_session_expiry(world: Arc<World>) {
    let client = world.client().await;
    let gate = Barrier::new(&client, "/gate");
    gate.set().await.unwrap();
    let waiting = tokio::spawn({
        let gate = gate.clone();
        async move { gate.wait().await }
    });
    tokio::task::yield_now().await;
    world.expire(client.session_id()).await;
    Barrier::new(&world.client().await, "/gate").remove().await.unwrap();
    waiting.await.unwrap().unwrap();
}

/// Returns whether the double barrier's znode `/group` has no children or no longer exists. It is a
/// container, so the server deletes it some time after it becomes empty.
async fn group_is_empty(client: &Client) -> bool {
    client.children("/group").await.map_or_else(|error| error.is_no_node(), |members| members.is_empty())
}

/// Runs several rounds in which five members enter and leave the same double barrier. Checks that no member
/// passes the barrier before the others have reached it.
async fn run_double_barrier_rounds(world: &World, progress: &Arc<Semaphore>) {
    const MEMBERS: usize = 5;
    let inside: Arc<[AtomicUsize]> = (0..zabra_testkit::rounds(5)).map(|_| AtomicUsize::default()).collect();
    let mut members = JoinSet::new();
    for _ in 0..MEMBERS {
        let group = DoubleBarrier::new(&world.client().await, "/group", MEMBERS).unwrap();
        let (inside, progress) = (Arc::clone(&inside), Arc::clone(progress));
        members.spawn(async move {
            for inside in inside.iter() {
                inside.fetch_add(1, Ordering::SeqCst);
                let entered = group.enter().await.unwrap();
                assert_eq!(
                    inside.load(Ordering::SeqCst) % 100,
                    MEMBERS,
                    "a member entered before all had arrived"
                );
                inside.fetch_add(100, Ordering::SeqCst);
                progress.add_permits(1);
                entered.leave().await.unwrap();
                assert_eq!(
                    inside.load(Ordering::SeqCst) / 100,
                    MEMBERS,
                    "a member left before all had entered"
                );
                progress.add_permits(1);
            }
        });
    }
    members.join_all().await;
    assert!(group_is_empty(&world.client().await).await);
}

pub(crate) async fn double_barrier_members_enter_and_leave_together(world: Arc<World>) {
    run_double_barrier_rounds(&world, &Arc::new(Semaphore::new(0))).await;
}

pub(crate) async fn double_barrier_survives_connection_loss(world: Arc<World>) {
    let progress = Arc::new(Semaphore::new(0));
    let cutting = cut_connections_every(&world, &progress, 7);
    run_double_barrier_rounds(&world, &progress).await;
    cutting.abort();
}

pub(crate) async fn enter_within_withdraws_on_timeout(world: Arc<World>) {
    let client = world.client().await;
    let group = DoubleBarrier::new(&client, "/group", 2).unwrap();
    assert!(group.enter_within(Duration::from_millis(20)).await.unwrap().is_none());
    assert!(group_is_empty(&client).await);
    assert!(matches!(DoubleBarrier::new(&client, "/group", 0), Err(Error::BadArgument(_))));
}

pub(crate) async fn expired_member_fails_and_does_not_block_others(world: Arc<World>) {
    let (client, other) = (world.client().await, world.client().await);
    let groups = [&client, &other].map(|client| DoubleBarrier::new(client, "/group", 2).unwrap());
    let (one, two) = tokio::join!(groups[0].enter(), groups[1].enter());
    let (one, two) = (one.unwrap(), two.unwrap());
    let leaving = tokio::spawn(two.leave());
    world.expire(client.session_id()).await;
    leaving.await.unwrap().unwrap();
    let error = one.leave().await.unwrap_err();
    assert!(matches!(error, Error::Lost(Loss::SessionExpired)), "{error}");
}
