//! Counters and shared values that are updated together with Curator and kazoo.

use zabra_recipes::atomic::{AtomicInteger, AtomicLong, Tries};
use zabra_recipes::kazoo::{Counter, FloatCounter};
use zabra_recipes::shared::{SharedCount, SharedValue};

use crate::interop::peer::InteropSetup;

/// The number of increments that the Rust client and the Curator or kazoo process each make.
const TIMES: usize = 100;

#[tokio::test]
#[ignore = "needs Curator"]
async fn counters_interoperate_with_curator() {
    let meeting = InteropSetup::with_curator().await;
    let InteropSetup { server: _server, client, peer: mut curator } = meeting;
    curator.send_command(&["add", "/n", &TIMES.to_string()]).await;
    let number = AtomicLong::new(&client, "/n").with_tries(Tries::times(u32::MAX));
    for _ in 0..TIMES {
        assert!(number.increment().await.unwrap().succeeded);
    }
    curator.expect_ok().await;
    assert_eq!(number.get().await.unwrap(), 2 * TIMES as i64);

    curator.send_command(&["share", "/shared", &TIMES.to_string()]).await;
    let count = SharedCount::open(&client, "/shared", 0).await.unwrap();
    for _ in 0..TIMES {
        loop {
            let now = count.versioned().unwrap();
            if count.try_set(&now, now.value + 1).await.unwrap() {
                break;
            }
        }
    }
    curator.expect_ok().await;
    let count = SharedCount::open(&client, "/shared", 0).await.unwrap();
    assert_eq!(count.get().unwrap(), 2 * TIMES as i32);
}

#[tokio::test]
#[ignore = "needs Curator"]
async fn curator_client_is_notified_when_a_zabra_client_changes_a_shared_value() {
    let meeting = InteropSetup::with_curator().await;
    let InteropSetup { server: _server, client, peer: mut curator } = meeting;
    let value = SharedValue::open(&client, "/value", "ours").await.unwrap();
    curator.execute(&["value", "/value", "0"]).await;
    assert_eq!(curator.next_notification().await, "ours");
    for next in ["a", "b"] {
        value.set(next).await.unwrap();
        while curator.next_notification().await != next {}
    }
}

#[tokio::test]
#[ignore = "needs kazoo"]
async fn counters_interoperate_with_kazoo() {
    let meeting = InteropSetup::with_kazoo().await;
    let InteropSetup { server: _server, client, peer: mut kazoo } = meeting;
    kazoo.send_command(&["count", "/n", &TIMES.to_string()]).await;
    let tries = Tries::times(u32::MAX);
    let text = Counter::new(&client, "/n/text").with_tries(tries);
    let fraction = FloatCounter::new(&client, "/n/fraction").with_tries(tries);
    let curator = AtomicInteger::new(&client, "/n/curator").with_tries(tries);
    for _ in 0..TIMES {
        assert!(text.increment().await.unwrap().succeeded);
        assert!(fraction.add(1.0).await.unwrap().succeeded);
        assert!(curator.increment().await.unwrap().succeeded);
    }
    kazoo.expect_ok().await;
    assert_eq!(text.get().await.unwrap(), 2 * TIMES as i64);
    assert!((fraction.get().await.unwrap() - 2.0 * TIMES as f64).abs() < f64::EPSILON);
    assert_eq!(curator.get().await.unwrap(), 2 * TIMES as i32);
}
