//! Finds the process that waits for a server, and that may restart it or end with it.

use zabra_system::process_table::Process;

const SHELLS: [&str; 8] = ["sh", "bash", "dash", "ash", "ksh", "mksh", "zsh", "busybox"];
/// Programs that run a command once, as another user.
const WRAPPERS: [&str; 4] = ["sudo", "su", "runuser", "doas"];
/// The prefixes of programs that end when their first child ends, and take its container with them.
const CONTAINER_INITS: [&str; 7] =
    ["tini", "dumb-init", "docker-init", "podman-init", "catatonit", "containerd-shim", "conmon"];
/// Programs that adopt orphans as process 1, and keep running when one ends.
const HOST_INITS: [&str; 9] =
    ["systemd", "init", "openrc-init", "runit", "runsvdir", "s6-svscan", "sleep", "tail", "pause"];

/// What waits for a server.
pub(in crate::commands::migrate) enum Parent<'a> {
    /// Nothing does: the server was left in the background, or an init system runs it.
    Detached,
    /// The container ends when the server does.
    Container,
    /// A supervisor does, through the shells in `between`.
    Supervisor { supervisor: &'a Process, between: Vec<&'a Process> },
    /// Another process does. Holds its description.
    Other(String),
}

pub(in crate::commands::migrate) fn parent_of(pid: u32, table: &[Process]) -> Parent<'_> {
    let find = |pid| table.iter().find(|process| process.pid == pid);
    if pid == 1 {
        return Parent::Container;
    }
    let Some(mut child) = find(pid) else { return Parent::Detached };
    let mut between = Vec::new();
    // The table is not read in one instant, so it may have a cycle.
    let last = loop {
        let Some(parent) = find(child.parent).filter(|_| between.len() < table.len()) else {
            break match child.parent {
                0 => Some("a process outside this container".to_owned()),
                1 => None,
                hidden => Some(format!("process {hidden}")),
            };
        };
        if supervisor_name(parent).is_some() {
            return Parent::Supervisor { supervisor: parent, between };
        }
        if ends_with(parent, child, table) {
            return Parent::Container;
        }
        if parent.pid == 1 || parent.name() == "systemd" || is_container_init(parent) {
            break (is_interactive(parent) && !is_detached(child, parent)).then(|| describe(parent));
        }
        if !is_shell(parent) && !is_wrapper(parent) {
            break Some(describe(parent));
        }
        between.push(parent);
        child = parent;
    };
    let nearest = between.into_iter().find(|process| !is_wrapper(process)).map(describe);
    nearest.or(last).map_or(Parent::Detached, Parent::Other)
}

/// Returns the name of a program that restarts its children. An interpreter may come first.
pub(super) fn supervisor_name(process: &Process) -> Option<&str> {
    let mut names = (0..3).map(|index| process.name_at(index));
    names.find(|name| (name.contains("supervis") || *name == "runsv") && !is_shell(process))
}

/// Returns whether `parent` is the first process of a container, and waits for `child`. An orphan that it has adopted
/// does not count.
fn ends_with(parent: &Process, child: &Process, table: &[Process]) -> bool {
    let mut siblings = table.iter().filter(|other| other.parent == parent.pid && other.pid != child.pid);
    if is_container_init(parent) {
        return siblings.all(|other| (other.started, other.pid) > (child.started, child.pid));
    }
    parent.pid == 1
        && !HOST_INITS.contains(&parent.name())
        && !is_interactive(parent)
        // An entry point without another child has nothing else to wait for.
        && (!is_detached(child, parent) || siblings.next().is_none())
}

fn is_container_init(process: &Process) -> bool {
    CONTAINER_INITS.iter().any(|name| process.name().starts_with(name))
        || process.words.first().is_some_and(|word| word == "/dev/init")
}

fn is_detached(child: &Process, parent: &Process) -> bool {
    child.ignores_hangup || child.session != parent.session
}

fn is_shell(process: &Process) -> bool {
    SHELLS.contains(&process.name())
}

/// With `ZOO_NOEXEC`, zkServer.sh stays as the server's parent.
fn is_wrapper(process: &Process) -> bool {
    WRAPPERS.contains(&process.name()) || is_shell(process) && process.name_at(1) == "zkServer.sh"
}

fn is_option(word: &std::ffi::OsString) -> bool {
    word.as_encoded_bytes().starts_with(b"-")
}

fn is_interactive(process: &Process) -> bool {
    is_shell(process) && process.words.iter().skip(1).all(is_option)
}

/// Names a process with its program and its script. Other arguments may be secrets.
pub(in crate::commands::migrate) fn describe(process: &Process) -> String {
    let is_interpreter =
        is_shell(process) || ["python", "perl"].iter().any(|it| process.name().starts_with(it));
    let script = process.words.get(1).filter(|word| is_interpreter && !is_option(word));
    let script = script.map_or_default(|word| format!(" {}", word.to_string_lossy()));
    // Some programs rewrite their whole command line into the first word.
    let program = process.name().split(' ').next().unwrap_or_default();
    format!("process {} ({program}{script})", process.pid)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each part of `tree` is `PID PARENT COMMAND`. A command that starts with `nohup` ignores SIGHUP, and one that starts
    /// with `setsid` has its own session. The server is process 9.
    fn found(tree: &str) -> String {
        let process = |line: &str| {
            let mut words: Vec<_> = line.split(' ').collect();
            let (pid, parent) = (words.remove(0).parse().unwrap(), words.remove(0).parse().unwrap());
            let prefix = if ["nohup", "setsid"].contains(&words[0]) { words.remove(0) } else { "" };
            Process {
                pid,
                parent,
                session: if prefix == "setsid" { pid } else { 1 },
                started: pid.into(),
                ignores_hangup: prefix == "nohup",
                words: words.into_iter().map(Into::into).collect(),
            }
        };
        let table: Vec<_> = tree.split("; ").map(process).collect();
        match parent_of(9, &table) {
            Parent::Detached => "detached".to_owned(),
            Parent::Container => "container".to_owned(),
            Parent::Supervisor { supervisor, .. } => supervisor_name(supervisor).unwrap().to_owned(),
            Parent::Other(description) => description,
        }
    }

    #[test]
    fn container_whose_first_process_waits_for_the_server_is_recognized() {
        for tree in [
            "1 0 /sbin/docker-init -- run; 9 1 java; 12 1 orphan",
            "1 0 dumb-init run; 7 1 setsid bash /run; 9 7 java",
            "1 0 /dev/init -- run; 9 1 java",
            "1 0 sh -c run; 5 1 sidecar; 9 1 java",
            "1 0 bash /entry.sh; 9 1 nohup java",
            "1 0 python3 /entry.py; 7 1 su zk; 9 7 java",
            "1 0 systemd; 5 1 containerd-shim-runc-v2; 9 5 java",
        ] {
            assert_eq!(found(tree), "container", "{tree}");
        }
    }

    #[test]
    fn orphan_has_no_waiting_parent() {
        for tree in [
            "1 0 /sbin/init; 9 1 java",
            "1 0 systemd; 5 1 /lib/systemd/systemd --user; 9 5 java",
            "1 0 systemd; 5 1 sudo -u zk x; 7 5 bash /zk/bin/zkServer.sh start-foreground; 9 7 java",
            "1 0 tini -- run; 5 1 sleep 1d; 9 1 nohup java",
            "1 0 bash -c loop; 9 1 nohup java; 12 1 sleep 9",
            "1 0 bash -l; 9 1 setsid java",
            "1 0 tail -f x; 9 1 java",
            "9 1 java",
        ] {
            assert_eq!(found(tree), "detached", "{tree}");
        }
    }

    #[test]
    fn waiting_parent_is_named_without_its_arguments() {
        for (tree, expected) in [
            ("1 0 init; 5 1 /bin/sh /keep secret; 7 5 sudo x; 9 7 java", "process 5 (sh /keep)"),
            ("1 0 init; 3 1 sshd; 5 3 -bash -c secret; 9 5 java", "process 5 (bash)"),
            ("1 0 bash -c loop; 3 1 sleep 9; 5 1 setsid sh /keep; 9 5 java", "process 5 (sh /keep)"),
            ("1 0 tini x; 5 1 pm2 secret; 9 5 java", "process 5 (pm2)"),
            ("1 0 bash; 9 1 java", "process 1 (bash)"),
            ("1 0 tini x; 9 0 java", "a process outside this container"),
            ("9 5 java", "process 5"),
            ("5 7 sh a; 7 5 sh b; 9 5 java", "process 5 (sh a)"),
            ("1 0 python3 -s /usr/bin/supervisord; 7 1 sh /run; 9 7 java", "supervisord"),
            ("1 0 init; 5 1 runsv zk; 9 5 java", "runsv"),
        ] {
            assert_eq!(found(tree), expected, "{tree}");
        }
    }
}
