//! The oracle file (`oraclePath`). In an ensemble with two voters, it says whether this server may keep
//! running alone when the other voter is down.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use tokio::task::spawn_blocking;
use tracing::{info, warn};
use zabra_zab::Input;

use super::driver::handle_inputs;
use crate::state::Core;

/// Runs a loop that reads the oracle file (`oraclePath`) each time the Zab state machine asks whether this
/// server may continue without the other voter. Logs when the answer changes. Runs until the task is dropped.
pub(super) async fn answer_queries(core: &Core) {
    let (Some(ensemble), Some(path)) = (&core.ensemble, &core.config.quorum.oracle) else {
        return std::future::pending().await;
    };
    let mut questions = ensemble.oracle_question.subscribe();
    questions.mark_changed();
    let mut logged = None;
    while questions.changed().await.is_ok() {
        let Some(ticket) = *questions.borrow_and_update() else { continue };
        let file = path.clone();
        let answer = spawn_blocking(move || grants(&file)).await.unwrap_or_else(|error| Err(error.into()));
        let outcome = answer.as_ref().copied().map_err(io::Error::kind);
        if logged.replace(outcome) != Some(outcome) {
            let file = path.display();
            match &answer {
                Ok(true) => {
                    info!(%file, "the quorum oracle allows this server to continue without the other voter")
                }
                Ok(false) => {
                    info!(%file, "the quorum oracle does not allow this server to continue without the other voter")
                }
                Err(error) => {
                    warn!(%file, %error, "cannot read oraclePath, so this server is not allowed to continue without the other voter; write 1 (allow) or 0 (deny) into the file")
                }
            }
        }
        handle_inputs(core, [Input::OracleAnswered { ticket, grants: outcome == Ok(true) }]);
    }
}

/// Reads the oracle file and returns whether it starts with `1`, which allows this server to continue without
/// the other voter.
fn grants(path: &Path) -> io::Result<bool> {
    let mut first = [0];
    let read = File::open(path)?.read(&mut first)?;
    Ok(first[..read] == *b"1")
}
