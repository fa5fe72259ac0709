//! Checks that no item or increment is lost or duplicated while connections break and servers are killed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use zabra_client::{Client, Outcome};
use zabra_recipes::atomic::{AtomicLong, Tries};
use zabra_recipes::queue::{Queue, QueueBuilder};
use zabra_recipes::{Error, Receipt};
use zabra_testkit::rounds;

use crate::data::cut_connections_every;
use crate::support::World;

const PRODUCERS: usize = 4;
const CONSUMERS: usize = 4;

/// Returns the number of items that each producer enqueues.
fn items() -> usize {
    rounds(30)
}

/// Returns the number of times that each test client increments the shared counter.
fn additions() -> usize {
    rounds(25)
}

/// A map from each queue item to the number of times that a consumer received it.
type Handled = Arc<Mutex<BTreeMap<Bytes, usize>>>;

struct Run {
    world: Arc<World>,
    handled: Handled,
    /// A semaphore used as a progress counter: each completed operation adds one permit, and the
    /// fault-injection task waits for permits.
    progress: Arc<Semaphore>,
}

impl Run {
    fn new(world: Arc<World>) -> Self {
        Self { world, handled: Handled::default(), progress: Arc::new(Semaphore::new(0)) }
    }

    async fn receipt(client: &Client, name: &str) -> Receipt {
        Receipt::open(client, format!("/receipts/{name}")).await.unwrap()
    }

    /// Starts producers that enqueue each item exactly once.
    async fn produce(&self) -> JoinSet<()> {
        let mut producers = JoinSet::new();
        for producer in 0..PRODUCERS {
            let client = self.world.client().await;
            let receipt = Self::receipt(&client, &format!("p{producer}")).await;
            let queue = Queue::builder(&client, "/queue").receipt(receipt).open().await.unwrap();
            let progress = Arc::clone(&self.progress);
            producers.spawn(async move {
                for item in 0..items() {
                    queue.put(format!("{producer}/{item}")).await.unwrap();
                    progress.add_permits(1);
                }
            });
        }
        producers
    }

    /// Starts consumers, each with its own queue handle.
    async fn consume(&self, builder: impl AsyncFn(&Client, usize) -> QueueBuilder) -> JoinSet<()> {
        let mut consumers = JoinSet::new();
        for consumer in 0..CONSUMERS {
            let client = self.world.client().await;
            let queue = builder(&client, consumer).await.open().await.unwrap();
            let (handled, progress) = (Arc::clone(&self.handled), Arc::clone(&self.progress));
            consumers.spawn(async move {
                loop {
                    let taken = match queue.take().await {
                        Ok(taken) => taken,
                        // Only a queue without a receipt or lock path returns this error, which still carries
                        // the item's data.
                        Err(Error::TakenOrGone { .. }) => continue,
                        Err(error) => panic!("{error}"),
                    };
                    *handled.lock().unwrap().entry(taken.item()).or_default() += 1;
                    match taken.done().await {
                        Ok(()) | Err(Error::Lost(_)) => progress.add_permits(1),
                        Err(error) => panic!("{error}"),
                    }
                }
            });
        }
        consumers
    }

    async fn wait_until_empty(&self) {
        let client = self.world.client().await;
        let queue = Queue::builder(&client, "/queue").open().await.unwrap();
        loop {
            match client.children("/queue").watch().await {
                Ok((children, _)) if children.is_empty() => break,
                Ok((_, changed)) => drop(changed.await),
                Err(error) => assert!(error.is_connection_lost(), "{error}"),
            }
        }
        assert!(queue.is_empty().await.unwrap());
    }

    fn assert_each_exactly_once(&self) {
        let handled = self.handled.lock().unwrap();
        let wrong: Vec<_> = handled.iter().filter(|(_, times)| **times != 1).collect();
        assert!(wrong.is_empty(), "{wrong:?}");
        assert_eq!(handled.len(), PRODUCERS * items());
    }
}

pub(crate) async fn receipts_take_each_item_once_despite_connection_loss(world: Arc<World>) {
    let run = Run::new(world);
    let cutting = cut_connections_every(&run.world, &run.progress, 30);
    let consumers = run
        .consume(async |client, consumer| {
            Queue::builder(client, "/queue").receipt(Run::receipt(client, &format!("c{consumer}")).await)
        })
        .await;
    run.produce().await.join_all().await;
    run.wait_until_empty().await;
    // An item is recorded as handled slightly after it leaves the queue, so wait for the count.
    drop(cutting);
    while run.handled.lock().unwrap().len() < PRODUCERS * items() {
        tokio::task::yield_now().await;
    }
    drop(consumers);
    run.assert_each_exactly_once();
}

pub(crate) async fn lock_path_handles_each_item_once_despite_connection_loss(world: Arc<World>) {
    let run = Run::new(world);
    let cutting = cut_connections_every(&run.world, &run.progress, 30);
    let consumers = run.consume(async |client, _| Queue::builder(client, "/queue").lock_path("/locks")).await;
    run.produce().await.join_all().await;
    run.wait_until_empty().await;
    cutting.abort();
    drop(consumers);
    // No session has expired, so nothing was handled twice.
    run.assert_each_exactly_once();
}

pub(crate) async fn lock_path_loses_no_item_on_kills_and_expiry(world: Arc<World>) {
    let run = Run::new(world);
    let consumers = run.consume(async |client, _| Queue::builder(client, "/queue").lock_path("/locks")).await;
    let world = Arc::clone(&run.world);
    let progress = Arc::clone(&run.progress);
    let victim = run.world.client().await;
    let killing = tokio::spawn(async move {
        for round in 0..=u32::MAX {
            progress.acquire_many(40).await.unwrap().forget();
            if round % 2 == 0 {
                world.kill().await;
                world.restart().await;
            } else {
                world.expire(victim.session_id()).await;
            }
        }
    });
    run.produce().await.join_all().await;
    run.wait_until_empty().await;
    killing.abort();
    drop(consumers);
    assert_eq!(run.handled.lock().unwrap().len(), PRODUCERS * items());
}

pub(crate) async fn plain_queue_reports_unknown_outcomes(world: Arc<World>) {
    let run = Run::new(world);
    let cutting = cut_connections_every(&run.world, &run.progress, 15);
    let client = run.world.client().await;
    let queue = Queue::builder(&client, "/queue").open().await.unwrap();
    // For each item, whether the outcome of its put is unknown.
    let mut put = BTreeMap::new();
    for item in 0..rounds(50) {
        let item = Bytes::from(item.to_string());
        let in_doubt = match queue.put(item.clone()).await {
            Ok(()) => false,
            Err(error) => {
                assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
                true
            }
        };
        put.insert(item, in_doubt);
        run.progress.add_permits(1);
    }
    let mut taken: BTreeMap<Bytes, usize> = BTreeMap::new();
    loop {
        match queue.poll().await {
            Ok(Some(item)) => *taken.entry(item.item()).or_default() += 1,
            Ok(None) => break,
            // There is only one consumer, so this call must have taken the item.
            Err(Error::TakenOrGone { path, data, .. }) => {
                assert!(path.starts_with("/queue/queue-"));
                let items = zabra_recipes::queue::decode_message(data).unwrap();
                *taken.entry(items[0].clone()).or_default() += 1;
            }
            Err(error) => panic!("{error}"),
        }
        run.progress.add_permits(1);
    }
    cutting.abort();
    assert!(taken.values().all(|times| *times == 1), "an item was taken twice");
    for (item, in_doubt) in &put {
        assert!(*in_doubt || taken.contains_key(item), "{item:?} was enqueued but lost");
    }
    assert!(taken.keys().all(|item| put.contains_key(item)));
}

pub(crate) async fn receipts_count_each_increment_once_despite_connection_loss(world: Arc<World>) {
    let run = Run::new(world);
    let cutting = cut_connections_every(&run.world, &run.progress, 15);
    let mut counting = JoinSet::new();
    for process in 0..4 {
        let client = run.world.client().await;
        let receipt = Run::receipt(&client, &format!("n{process}")).await;
        let number =
            AtomicLong::new(&client, "/numbers/n").with_tries(Tries::times(u32::MAX)).with_receipt(receipt);
        let progress = Arc::clone(&run.progress);
        counting.spawn(async move {
            for _ in 0..additions() {
                assert!(number.increment().await.unwrap().succeeded);
                progress.add_permits(1);
            }
        });
    }
    counting.join_all().await;
    cutting.abort();
    let client = run.world.client().await;
    assert_eq!(AtomicLong::new(&client, "/numbers/n").get().await.unwrap(), 4 * additions() as i64);
}

pub(crate) async fn increments_without_receipts_are_never_counted_twice(world: Arc<World>) {
    let run = Run::new(world);
    let cutting = cut_connections_every(&run.world, &run.progress, 15);
    let mut counting = JoinSet::new();
    for _ in 0..4 {
        let client = run.world.client().await;
        let number = AtomicLong::new(&client, "/numbers/n").with_tries(Tries::times(u32::MAX));
        let progress = Arc::clone(&run.progress);
        counting.spawn(async move {
            let (mut sure, mut in_doubt) = (0, 0);
            for _ in 0..additions() {
                match number.increment().await {
                    Ok(change) => sure += i64::from(change.succeeded),
                    Err(error) if error.outcome() == Outcome::Unknown => in_doubt += 1,
                    Err(error) => panic!("{error}"),
                }
                progress.add_permits(1);
            }
            (sure, in_doubt)
        });
    }
    let (mut sure, mut in_doubt) = (0, 0);
    for counted in counting.join_all().await {
        sure += counted.0;
        in_doubt += counted.1;
    }
    cutting.abort();
    let client = run.world.client().await;
    let total = AtomicLong::new(&client, "/numbers/n").get().await.unwrap();
    assert!(
        (sure..=sure + in_doubt).contains(&total),
        "{sure} confirmed and {in_doubt} unknown increments, but the total is {total}"
    );
}

pub(crate) async fn shared_receipt_causes_no_duplicates(world: Arc<World>) {
    let (one, other) = (world.client().await, world.client().await);
    let queues = [
        Queue::builder(&one, "/queue").receipt(Run::receipt(&one, "shared").await).open().await.unwrap(),
        Queue::builder(&other, "/queue").receipt(Run::receipt(&other, "shared").await).open().await.unwrap(),
    ];
    for item in 0..6 {
        queues[item % 2].put(item.to_string()).await.unwrap();
    }
    for item in 0..6 {
        assert_eq!(queues[(item + 1) % 2].take().await.unwrap().item(), item.to_string());
    }
    assert!(queues[0].is_empty().await.unwrap());
}
