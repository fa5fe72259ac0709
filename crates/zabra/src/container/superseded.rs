//! Handles a container whose data may come from a second, accidentally created ensemble. Moves that data
//! aside and installs the member list of the original ensemble.
//!
//! The running server only writes a marker. The next start does the rest and removes the marker last, so a crash at any point
//! cannot leave the old data together with the new members.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::print_stderr;
use zabra_config::properties::escape;
use zabra_storage::VERSION_DIR;
use zabra_tools::server_files::{sync_dir_of, with_suffix, without_keys, write_atomically};
use zabra_types::Members;

use super::directories::Directories;
use super::{not_writable, write};

/// The name of the marker file that makes this server move its data out of the way at the next startup. The
/// file is in the data directory and contains the newer member list that other servers reported.
const MARKER: &str = "superseded";

pub(super) fn mark(data_dir: &Path, members: &Members) -> Result<(), Failure> {
    write(&data_dir.join(MARKER), &members.to_string())
}

/// If [`mark`] left a marker file, renames this server's snapshot and log directories out of the way and
/// configures the newer member list stored in the marker.
pub(super) fn apply_marker(directories: &Directories) -> Result<(), Failure> {
    let marker = directories.data.join(MARKER);
    let unreadable = |why: String| {
        Failure::new(Code::DataDirectory, format!("cannot read the members in {}: {why}", marker.display()))
    };
    let members = match fs::read_to_string(&marker) {
        Ok(text) => Members::parse(&text).map_err(|error| unreadable(error.to_string()))?,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(unreadable(error.to_string())),
    };
    for dir in [&directories.data, &directories.log] {
        set_aside(&dir.join(VERSION_DIR))?;
    }
    install(directories, &members)?;
    for file in [with_suffix(&directories.file, ".dynamic.next"), directories.data.join("initialize"), marker]
    {
        if file.exists() {
            let removed = fs::remove_file(&file).and_then(|()| sync_dir_of(&file));
            removed.map_err(|error| not_writable(&file, &error))?;
        }
    }
    Ok(())
}

fn set_aside(dir: &Path) -> Result<(), Failure> {
    let mut names = (1..u32::MAX).map(|number| with_suffix(dir, &format!(".superseded.{number}")));
    let Some(aside) = names.find(|name| !name.exists()).filter(|_| dir.exists()) else { return Ok(()) };
    fs::rename(dir, &aside).and_then(|()| sync_dir_of(dir)).map_err(|error| not_writable(dir, &error))?;
    print_stderr(&format!(
        "moved the superseded data to {}; delete it when you no longer need it",
        aside.display()
    ));
    Ok(())
}

fn install(directories: &Directories, members: &Members) -> Result<(), Failure> {
    let file = &directories.file;
    let dynamic = directories.data.join(format!("zoo.cfg.dynamic.{:x}", members.version));
    let dynamic = std::path::absolute(&dynamic).unwrap_or(dynamic);
    // A dynamic configuration file carries its version in its name and must not contain a version line.
    let lines = without_keys(members.to_string().as_bytes(), &["version="]);
    write_atomically(&dynamic, &lines).map_err(|error| not_writable(&dynamic, &error))?;
    let before = fs::read(file).map_err(|error| not_writable(file, &error))?;
    let mut text = without_keys(&before, &["server.", "group.", "weight.", "dynamicConfigFile"]);
    text.extend(format!("dynamicConfigFile={}\n", escape(&dynamic.to_string_lossy())).bytes());
    // A file that is a mount point cannot be replaced.
    let in_place = |_| fs::write(file, &text).and_then(|()| fs::File::open(file)?.sync_all());
    write_atomically(file, &text).or_else(in_place).map_err(|error| not_writable(file, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacing_an_outdated_member_list_twice_has_the_same_effect_as_replacing_it_once() {
        let dir = tempfile::tempdir().unwrap();
        let directories = Directories::all_in(dir.path());
        fs::write(&directories.file, "tickTime=7\nserver.1=a:1:2\n").unwrap();
        fs::create_dir(dir.path().join(VERSION_DIR)).unwrap();
        fs::write(dir.path().join("version-2/log.1"), "").unwrap();
        let members = Members::parse("server.1=a:1:2\nserver.2=b:1:2\nversion=100000007").unwrap();
        let dynamic = dir.path().join("zoo.cfg.dynamic.100000007");
        for _ in 0..2 {
            mark(dir.path(), &members).unwrap();
            apply_marker(&directories).unwrap();
            let expected = format!("tickTime=7\ndynamicConfigFile={}\n", dynamic.display());
            assert_eq!(fs::read_to_string(&directories.file).unwrap(), expected);
            let installed = Members::parse(&fs::read_to_string(&dynamic).unwrap()).unwrap();
            assert_eq!(installed, Members { version: 0, ..members.clone() });
            assert!(dir.path().join("version-2.superseded.1/log.1").exists());
            assert!(!dir.path().join(VERSION_DIR).exists() && !dir.path().join(MARKER).exists());
        }
    }
}
