//! Checks the memory used per watch.

use stats_alloc::Region;
use zabra_node::{ConnId, WatchKind, WatchTable};

use crate::{ALLOCATOR, lock_measurements};

/// Returns the heap bytes per watch when every connection watches every path.
fn bytes_per_watch(conns: u32, paths: u32) -> f64 {
    let region = Region::new(ALLOCATOR);
    let mut table = WatchTable::default();
    for path in 0..paths {
        let path = format!("/watched/node-{path:07}");
        for conn in 0..conns {
            assert!(table.add(&path, ConnId::new(conn), WatchKind::Data));
        }
    }
    let change = region.change();
    let held = change.bytes_allocated as i64 - change.bytes_deallocated as i64;
    assert_eq!(table.watch_count(), (conns * paths) as usize);
    held as f64 / f64::from(conns * paths)
}

/// For comparison, ZooKeeper uses 111 bytes per watch with a million watches.
#[test]
fn memory_per_watch_stays_within_budget() {
    let _guard = lock_measurements();
    for (conns, paths, most) in [(10, 100_000, 16.0), (1, 100_000, 90.0), (10_000, 1, 48.0)] {
        let bytes = bytes_per_watch(conns, paths);
        assert!(bytes <= most, "{conns} connections on {paths} paths: {bytes:.1} bytes per watch");
    }
}

#[test]
fn estimate_of_watch_memory_is_near_the_heap_size_and_returns_to_zero() {
    let _guard = lock_measurements();
    for (conns, path_len, kind) in
        [(1, 20, WatchKind::Data), (10, 20, WatchKind::Children), (1, 500, WatchKind::PersistentRecursive)]
    {
        let region = Region::new(ALLOCATOR);
        let mut table = WatchTable::default();
        for path in 0..3000 {
            for conn in 0..conns {
                table.add(&format!("/{path:0path_len$}"), ConnId::new(conn), kind);
            }
        }
        let change = region.change();
        let ratio = table.memory_bytes() as f64 / (change.bytes_allocated - change.bytes_deallocated) as f64;
        assert!((0.75..1.25).contains(&ratio), "{kind:?}: the estimate is {ratio} of the heap");
        (0..conns).for_each(|conn| table.remove_conn(ConnId::new(conn)));
        assert_eq!(table.memory_bytes(), 0);
    }
}
