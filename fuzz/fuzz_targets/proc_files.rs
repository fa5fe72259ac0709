#![no_main]
#![expect(dead_code)]

// The parsers are private, and the public functions read the real files, so the modules are compiled here.
#[path = "../../crates/system/src/cgroup.rs"]
mod cgroup;
#[path = "../../crates/system/src/environment.rs"]
mod environment;
#[path = "../../crates/system/src/launch.rs"]
mod launch;
#[path = "../../crates/system/src/proc_files.rs"]
#[expect(unused_imports)]
mod proc_files;
#[path = "../../crates/system/src/process.rs"]
mod process;
#[path = "../../crates/system/src/processes.rs"]
mod processes;
#[path = "../../crates/system/src/version.rs"]
mod version;

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

/// Reads the parts of `text` between NULs as `cgroup`, `mountinfo`, `memory.stat` and each file that holds a limit.
fn memory_limits(text: &str) {
    let [groups, mounts, stat, limit] = text.splitn(4, '\0').collect::<Vec<_>>()[..] else { return };
    let read = |path: &Path| {
        let leaves_mount = path.components().any(|part| part == Component::ParentDir);
        assert!(!leaves_mount || mounts.contains(".."), "{path:?}");
        Some(String::from(match path.file_name()?.to_str()? {
            "cgroup" => groups,
            "mountinfo" => mounts,
            "memory.stat" => stat,
            _ => limit,
        }))
    };
    let (limit, available) = (cgroup::lowest_limit(read), cgroup::least_available(read));
    assert!(limit != Some(0) && available <= limit && available.is_some() == limit.is_some());
}

/// Checks that the limit of a container is found, whatever the name of its cgroup.
fn cgroup_name(name: &str) {
    let name = format!("/{}.scope", name.replace(['/', '\n'], ""));
    let escaped = name.replace('\\', r"\134").replace(' ', r"\040").replace('\t', r"\011");
    let read = |path: &Path| match path.to_str()? {
        "/proc/self/cgroup" => Some(format!("0::{name}\n")),
        "/proc/self/mountinfo" => Some(format!("30 20 0:26 {escaped} /m rw - cgroup2 cgroup2 rw\n")),
        path => (path == "/m/memory.max").then(|| "700\n".to_owned()),
    };
    assert_eq!(cgroup::lowest_limit(read), Some(700), "{name:?}");
}

fn command_line_and_environment(bytes: &[u8]) {
    let words = launch::words(bytes);
    let entries = Vec::from_iter(words.iter().map(|word| word.as_bytes()));
    assert_eq!(entries.join(&0), bytes.strip_suffix(&[0]).unwrap_or(bytes));
    for (name, value) in launch::variables(bytes) {
        let entry = [name.as_bytes(), b"=", value.as_bytes()].concat();
        assert!(
            !name.contains('=') && (entries.contains(&&*entry) || name.contains(char::REPLACEMENT_CHARACTER))
        );
    }

    let words = Vec::from_iter(words.into_iter().map(PathBuf::from));
    if let Some((_, arguments)) = processes::server_arguments(&words) {
        let mut rest = words.iter().skip(1);
        assert!(arguments.iter().all(|argument| rest.any(|word| word == argument)));
    }
    assert!(!processes::format_command_line(&words).contains(char::is_control));
}

fn tables(text: &str) {
    assert!(process::kilobytes(text, "VmRSS:").is_none_or(|bytes| bytes % 1024 == 0));
    launch::owner(text, "Uid:");
    assert!(environment::name_in(text, 1000).is_none_or(|name| !name.contains([':', '\n'])));
    assert!(proc_files::parse_route(text).is_none_or(|route| text.contains(&route.interface)));
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    memory_limits(&text);
    cgroup_name(&text);
    command_line_and_environment(bytes);
    tables(&text);
    corral_agent::fuzz_proc_files(&text);
});
