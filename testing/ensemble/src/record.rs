//! Records the traffic between ZooKeeper servers as fixtures for the codec tests.

mod learner;
pub(crate) mod logs;
mod scenarios;

use std::fs;
use std::path::Path;

use crate::Failure;
use crate::tap::Port;
use crate::transcript;

/// Records the server-to-server traffic of every test scenario and replaces the transcript files in `folder`.
/// The README in `folder` is kept.
pub(crate) fn run(folder: &Path) -> Result<(), Failure> {
    for scenario in scenarios::ALL {
        let captures = (scenario.run)()?;
        let scenario_dir = folder.join(scenario.name);
        if scenario_dir.exists() {
            fs::remove_dir_all(&scenario_dir)?;
        }
        fs::create_dir_all(&scenario_dir)?;
        for (number, capture) in captures.iter().enumerate() {
            let lines = transcript::lines(capture)?;
            let port = if capture.port == Port::Quorum { "quorum" } else { "election" };
            let name = format!("{:02}-{port}-{}-{}.txt", number + 1, capture.dialler, capture.acceptor);
            fs::write(scenario_dir.join(name), transcript::text(capture, &lines))?;
        }
    }
    Ok(())
}
