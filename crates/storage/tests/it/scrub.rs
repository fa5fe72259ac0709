//! Tests of reading back the files that the next start needs.

use std::sync::Arc;

use crate::common::{recover_options, server_at, zxid};
use zabra_proto::FieldLimit;
use zabra_storage::{Disk, list_logs, scrub_files};

#[test]
fn obsolete_logs_are_not_read_and_must_not_be_needed() {
    let (files, _) = server_at(&[1, 2, 3, 4, 5, 6], &[1, 3, 5], &[2]);
    let (disk, dirs): (Arc<dyn Disk>, _) = (Arc::new(files.clone()), recover_options().dirs);
    let logs = list_logs(&files, &dirs.logs).unwrap();
    let passes_without = |count: usize| {
        scrub_files(&disk, &dirs, &logs[..count], zxid(6), FieldLimit(1 << 20), |_| true).is_ok()
    };
    assert_eq!([0, 1, 2, 3].map(passes_without), [true, true, false, false]);
    files.put(&logs[0].path, b"this is not a transaction log");
    assert_eq!([0, 1].map(passes_without), [false, true]);
}

#[test]
fn data_above_the_size_limit_is_not_damage() {
    let (files, _) = server_at(&[1, 2, 3, 4], &[1], &[2]);
    let disk: Arc<dyn Disk> = Arc::new(files);
    scrub_files(&disk, &recover_options().dirs, &[], zxid(4), FieldLimit(3), |_| true).unwrap();
}
