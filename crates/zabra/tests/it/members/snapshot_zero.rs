//! A backup that is restored under the name `snapshot.0`.
//!
//! Test tags: slow

use std::fs;

use zabra_testkit::eventually;

use super::helpers::{start, write};
use super::histories::{assert_znodes, create, empty_disk, found, kill};

#[test]
fn backup_on_the_voter_with_the_lowest_id_wins_the_first_election() {
    let mut ensemble = create(3);
    found(&mut ensemble);
    start(&mut ensemble, &[1, 2, 3]);
    let dir = ensemble.server(1).data_dir().join("version-2");
    let backup = eventually("a snapshot with the znode", || {
        let files = fs::read_dir(&dir).ok()?.flatten();
        let snapshots = files.filter(|file| file.file_name().to_string_lossy().starts_with("snapshot."));
        let mut contents = snapshots.filter_map(|file| fs::read(file.path()).ok());
        contents.find(|bytes| bytes.windows(6).any(|bytes| bytes == b"/first"))
    });
    kill(&mut ensemble, &[1, 2, 3]);
    (1..=3).for_each(|id| empty_disk(ensemble.server(id)));
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("snapshot.0"), backup).unwrap();

    start(&mut ensemble, &[1, 2]);
    write(ensemble.server(2), "/later");
    start(&mut ensemble, &[3]);
    assert_znodes(&ensemble, &[1, 2, 3], &["first", "later"]);
    for id in 1..=3 {
        let log = ensemble.server(id).log_tail(200);
        assert!(!log.contains("the snapshot contains changes") && !log.contains("mismatch"), "{log}");
    }
}
