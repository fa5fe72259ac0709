//! `zabra backup`: writes the data of a server, a data directory or an archive to one file.

use std::fs::{self, File};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use tempfile::NamedTempFile;
use zabra_archive::backup::{self, Origin};
use zabra_cli::exit::{Code, Failure};
use zabra_cli::java_time;
use zabra_cli::stdio::{print, print_stderr};
use zabra_system::Clock;

use crate::archive::AccessArguments;
use crate::progress;
use crate::remote::{Remote, ServerArguments};
use crate::server_files::sync_dir_of;
use crate::source::{PointArguments, Source, State};

/// The approximate size of a znode in a snapshot, apart from its path and data.
const NODE_OVERHEAD: u64 = 76;

/// Arguments of `zabra backup`.
#[derive(Args, Debug)]
#[command(after_help = "\
The backup is exact at one zxid, even while clients write. It contains all data and ACLs, so only its owner can read the file.
Without --from, the data comes from a running Zabra server. With --from, no server is contacted: use this for Apache ZooKeeper,
running or stopped.")]
pub struct BackupArguments {
    /// File to write, or - for standard output; an existing file is replaced once the new one is complete
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Read from a zoo.cfg, a dataDir or an archive URL instead of a running server
    #[arg(long, value_name = "SOURCE", conflicts_with = "server")]
    from: Option<String>,
    #[command(flatten)]
    point: PointArguments,
    #[command(flatten)]
    remote: ServerArguments,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    access: AccessArguments,
}

/// Runs `zabra backup`.
pub fn run(arguments: &BackupArguments) -> Result<(), Failure> {
    let path = &arguments.file;
    let unwritable =
        |error: io::Error| Failure::new(Code::Storage, format!("cannot write {}: {error}", path.display()));
    if path.to_string_lossy().contains("://") {
        let text = "cannot write a backup to a URL. Name a file (or - for standard output) and upload the backup afterwards, or set \
                    archive.url for continuous archiving";
        return Err(Failure::new(Code::Invocation, text));
    }
    let is_stdout = path == Path::new("-");
    if is_stdout && io::stdout().is_terminal() {
        return Err(Failure::new(
            Code::Invocation,
            "cannot write a binary backup to a terminal; redirect standard output or name a file",
        ));
    }
    // Create the file first, so that a wrong path fails before the server does any work.
    let temporary = if is_stdout { None } else { Some(create_beside(path).map_err(unwritable)?) };
    let (state, source) = read(arguments)?;

    let origin = Origin {
        source: source.clone(),
        members: state.members.as_ref().map(ToString::to_string),
        last_write: state.last_write,
        created: Clock::wall(),
        owner_rules: state.owner_rules,
    };
    let nodes = state.tree.node_count();
    let bar =
        progress::bytes("writing the backup", state.tree.approximate_data_size() + nodes * NODE_OVERHEAD);
    let write = |out: &mut dyn Write| {
        backup::write(&state.tree, origin, BufWriter::with_capacity(1 << 20, out), &|len| bar.inc(len))
    };
    let len = match temporary {
        Some(mut file) => write(&mut file).and_then(|_| commit(file, path)).map(Some),
        None => write(&mut io::stdout().lock()).map(|_| None),
    };
    drop(bar);
    let len = len.map_err(unwritable)?;

    let report = if arguments.json {
        let last_write = state.last_write.map(|time| java_time::iso(time.millis()));
        let zxid = state.tree.last_zxid().to_string();
        let file = path.to_string_lossy();
        json!({ "file": file, "source": source, "zxid": zxid, "last_write": last_write, "nodes": nodes, "bytes": len })
            .to_string()
    } else {
        let file = len.map(|len| format!(" to {} ({})", path.display(), HumanBytes(len))).unwrap_or_default();
        format!("backed up {nodes} znodes of {source} at {}{file}", state.point())
    };
    if is_stdout {
        print_stderr(&report);
        return Ok(());
    }
    print(&report)
}

/// Loads the data to back up. Returns the data and the name of the server, directory or archive that it came
/// from.
fn read(arguments: &BackupArguments) -> Result<(State, String), Failure> {
    if let Some(from) = &arguments.from {
        let mut source = Source::open(from, &arguments.access)?;
        return Ok((source.rebuild(arguments.point.until())?, source.name));
    }
    if arguments.point.zxid.is_some() || arguments.point.time.is_some() {
        let text = "a running server has only its current data; for --zxid or --time, pass --from with the server's zoo.cfg or archive";
        return Err(Failure::new(Code::Invocation, text));
    }
    let remote = Remote::new(&arguments.remote)?;
    let server = remote.find_serving()?;
    Ok((remote.download(&server)?, server.name))
}

/// Creates a private temporary file in the directory of `path`. The file is removed on drop.
fn create_beside(path: &Path) -> io::Result<NamedTempFile> {
    match fs::metadata(path) {
        Ok(old) if !old.is_file() => return Err(io::Error::other("the path is not a regular file")),
        Ok(old) if old.len() > 0 && !is_backup(path)? => {
            return Err(io::Error::other("the file exists and is not a backup; choose another file name"));
        }
        _ => {}
    }
    let path = std::path::absolute(path)?;
    let created =
        tempfile::Builder::new().prefix(".zabra-backup-").tempfile_in(path.parent().unwrap_or(&path));
    // The message would name the temporary file.
    created.map_err(|error| error.kind().into())
}

fn is_backup(path: &Path) -> io::Result<bool> {
    let mut magic = [0; backup::MAGIC.len()];
    Ok(io::Read::read_exact(&mut File::open(path)?, &mut magic).is_ok() && magic == backup::MAGIC)
}

/// Fsyncs the temporary backup file and renames it to `path`. Returns the file's length.
fn commit(file: NamedTempFile, path: &Path) -> io::Result<u64> {
    file.as_file().sync_all()?;
    let len = file.persist(path)?.metadata()?.len();
    sync_dir_of(&std::path::absolute(path)?)?;
    Ok(len)
}
