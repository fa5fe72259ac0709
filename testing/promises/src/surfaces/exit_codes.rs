//! Records the exit codes of `zabra` and `corral` for typical successful and failing commands.

use zabra_testkit::free_port;

use crate::Result;
use crate::entries::Entries;
use crate::fixtures::{Cloud, Standalone};
use crate::program::Output;
use crate::subject::Subject;

/// The `zabra` command lines whose exit codes are checked. `SERVER` is replaced by a running server's
/// address, and `CLOSED` by an address without a listener.
const ZABRA: &[&str] = &[
    "--no-such-flag",
    "no-such-command",
    "version",
    "digest user:password",
    "server --check zoo.cfg",
    "server --check invalid.cfg",
    "server --check missing.cfg",
    "server invalid.cfg",
    "server data-is-a-file.cfg",
    "server admin-port-taken.cfg",
    "status SERVER",
    "status CLOSED",
    "ask SERVER ruok",
    "ask CLOSED ruok",
    "connection-check SERVER",
    "connection-check CLOSED",
    "shell -s SERVER ls /",
    "shell -s SERVER get /missing",
    "shell -s SERVER get",
    "shell -s SERVER no-such-command",
    "zkcli -server SERVER ls /",
    "zkcli -server SERVER get /missing",
    "zkcli -server SERVER no-such-command",
    "ensemble status --dir missing",
    "data log missing",
    "data snapshot missing",
    "data snapshot data/version-2/snapshot.0",
];

const CORRAL: &[&str] = &[
    "--no-such-flag",
    "no-such-command",
    "ls",
    "--data missing ls",
    "run",
    "run missing",
    "stop missing",
    "why web",
    "api listZones",
    "api noSuchCommand",
];

pub(super) fn observe(subject: &Subject) -> Result<Entries> {
    let mut entries = Entries::default();
    let mut add = |command: String, output: Output| {
        let code = output.code.map_or_else(|| "a signal".to_owned(), |code| code.to_string());
        entries.add(format!("{command}: exits with {code}"));
    };

    let server = Standalone::start(subject)?;
    let (zabra, closed) = (&server.zabra, format!("127.0.0.1:{}", free_port()?));
    let listen =
        format!("clientPortAddress=127.0.0.1\nclientPort={}\nadmin.serverAddress=127.0.0.1\n", free_port()?);
    zabra.write("invalid.cfg", "dataDir=other\nclientPort=not-a-port\n")?;
    zabra.write("data-is-a-file.cfg", &format!("{listen}dataDir=zoo.cfg\nadmin.enableServer=false\n"))?;
    zabra.write(
        "admin-port-taken.cfg",
        &format!("{listen}dataDir=other\nadmin.serverPort={}\n", server.admin_port),
    )?;
    for command in ZABRA {
        add(
            format!("zabra {command}"),
            zabra.run(&command.replace("SERVER", &server.address).replace("CLOSED", &closed))?,
        );
    }

    let cloud = Cloud::start(subject)?;
    for command in CORRAL {
        add(format!("corral {command}"), cloud.corral.run(command)?);
    }
    Ok(entries)
}
