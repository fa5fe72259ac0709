//! Mixed-ensemble test of weighted quorums.

use std::thread;
use std::time::Duration;

use super::super::stage::MixedEnsemble;
use super::{write, write_everywhere};
use crate::Failure;
use crate::client::expect;

/// How long to wait before concluding that no leader can be elected. An election would finish sooner if a
/// quorum existed.
const ELECTION_WAIT: Duration = Duration::from_secs(4);

/// Checks that server 3, which has weight 3, forms a quorum by itself, and that the others cannot form one
/// without it.
pub(super) fn one_outweighs_two(stage: &mut MixedEnsemble) -> Result<(), Failure> {
    stage.kill(&[1, 2])?;
    write(stage, 3, "/alone", 20)?;
    stage.start_and_wait(&[1, 2])?;
    for id in [1, 2] {
        stage.expect_sync(id, "DIFF")?;
    }
    stage.kill(&[3])?;
    thread::sleep(ELECTION_WAIT);
    for id in [1, 2, 4] {
        let mode = stage.tapped.ensemble.server(id).mode();
        expect(mode.is_none(), || format!("{} serves as {mode:?} without a quorum", stage.name(id)))?;
    }
    stage.start_and_wait(&[3])?;
    stage.wait_serving(&[1, 2, 4])?;
    stage.expect_leader(3)?;
    write_everywhere(stage, "/after-weights")
}
