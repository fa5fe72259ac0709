//! `zabra migrate prepare`: saves how a ZooKeeper server runs in two start scripts, one for each product.
//!
//! The flags and the environment may contain secrets, so they go into private files and not into the printed steps.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use clap::Args;
use rustix::fs::{AtFlags, Mode, OFlags};
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::print_stderr;
use zabra_config::{Config, Flags, IGNORED_FLAGS, UnreadFlags, is_java_only};
use zabra_system::chain;
use zabra_system::launch::Launch;

use super::installation::{Installation, Selection};
use super::launcher::holds_pid;
use super::permissions::{USE_DIRECTORY, WRITE, allows};

pub(super) const START_ZABRA: &str = "start-zabra";
pub(super) const START_ZOOKEEPER: &str = "start-zookeeper";

/// The prefixes of flags for JMX and Java's logging libraries.
const JVM_FLAGS: [&str; 5] = ["com.sun.management.", "java.rmi.", "log4j", "logback", "kafka.logs."];

/// Arguments of `zabra migrate prepare`.
#[derive(Args, Debug)]
#[command(after_help = "\
Writes two shell scripts: start-zabra, which runs Zabra with ZooKeeper's flags, and start-zookeeper, which repeats
ZooKeeper's command line and environment. Only the server's user can read them. With the argument --daemon, a script
leaves its server in the background. The running server is not affected.")]
pub struct PrepareArguments {
    #[command(flatten)]
    selection: Selection,
    /// Directory for the scripts
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
}

pub(super) fn run(arguments: &PrepareArguments) -> Result<(), Failure> {
    let failed = |error: io::Error| {
        Failure::new(
            Code::Unexpected,
            format!("cannot write the scripts into {}: {error}", arguments.to.display()),
        )
    };
    let dir = std::path::absolute(&arguments.to).map_err(failed)?;
    let program = std::env::current_exe().map_err(failed)?;
    let installation = Installation::find_zookeeper(&arguments.selection)?;
    installation.enter()?;
    let config = installation.load().map_err(|error| Failure::new(Code::Invocation, chain(&error)))?.config;
    // The script omits flags that only Java uses, so Zabra would not notice a refused one.
    if let Some(refusal) = config.refusals().first() {
        return Err(Failure::new(Code::Invocation, refusal.to_string()));
    }
    let scripts = installation.identity.run(|| {
        [
            (
                START_ZABRA,
                [preamble(&installation, &config, "zabra"), zabra_start(&installation, &config, &program)],
            ),
            (
                START_ZOOKEEPER,
                [preamble(&installation, &config, "zookeeper"), zookeeper_start(&installation.launch)],
            ),
        ]
    });
    for (name, parts) in scripts {
        write_private(&dir, name, &parts.concat(), &installation.launch).map_err(failed)?;
        print_stderr(&format!("wrote {}", dir.join(name).display()));
    }
    Ok(())
}

/// Returns the file that receives the output of `product` in the background.
pub(super) fn log_file(installation: &Installation, config: &Config, product: &str) -> PathBuf {
    let Installation { flags, launch, .. } = installation;
    let named = flags.iter().filter(|flag| ["zookeeper.log.dir", "kafka.logs.dir"].contains(&&*flag.name));
    let mut named = named.rev().map(|flag| launch.directory.join(&flag.value));
    let dir = named.find(|dir| allows(launch, dir, USE_DIRECTORY));
    let dir = dir.unwrap_or_else(|| launch.directory.join(&config.storage.data_dir));
    fs::canonicalize(&dir).unwrap_or(dir).join(format!("{product}.out"))
}

/// Returns the lines that both scripts start with.
fn preamble(installation: &Installation, config: &Config, product: &str) -> Vec<u8> {
    let Installation { process, launch, .. } = installation;
    let mut script = b"# Written by `zabra migrate prepare`. This file may contain secrets.\n".to_vec();
    let log = quoted(log_file(installation, config, product));
    script.extend(
        [b"if [ \"$1\" = --daemon ]; then\n  setsid sh \"$0\" >>", &*log, b" 2>&1 </dev/null &\n"].concat(),
    );
    // With a current pid file, zkServer.sh can stop either product, and does not start a second server.
    let files = [
        launch.variable("ZOOPIDFILE").map(PathBuf::from),
        Some(config.storage.data_dir.join("zookeeper_server.pid")),
    ];
    let mut files = files.into_iter().flatten().map(|file| launch.directory.join(file));
    if let Some(file) = files.find(|file| holds_pid(file, process.pid) && allows(launch, file, WRITE)) {
        script.extend([b"  printf %s $! >", &*quoted(file), b"\n"].concat());
    }
    script.extend([b"  exit\nfi\ncd ", &*quoted(&launch.directory), b" 2>/dev/null || cd /\n"].concat());
    script.extend(launch.umask.iter().flat_map(|mask| format!("umask {mask:03o}\n").into_bytes()));
    script.extend(b"unset JVMFLAGS JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS _JAVA_OPTIONS\n");
    script
}

fn zabra_start(installation: &Installation, config: &Config, program: &Path) -> Vec<u8> {
    let Installation { launch, flags, arguments, .. } = installation;
    let mut script = Vec::new();
    for (name, value) in flag_variables(flags) {
        script.extend(export(name, value));
    }
    // ZooKeeper runs without these flags too, although its files or variables have them.
    let variable =
        |name: &str| if name == "SERVER_JVMFLAGS" { Some(String::new()) } else { launch.variable(name) };
    let unused = UnreadFlags::new(config, flags, &variable).of_start_scripts(false);
    let unused: Vec<_> = unused.into_iter().filter_map(|flag| flag.name).collect();
    if !unused.is_empty() {
        script.extend(export(IGNORED_FLAGS, unused.join(" ")));
    }
    for (name, value) in launch.environment.iter().filter(|(name, _)| name.starts_with("KRB5")) {
        script.extend(export(name, value));
    }
    let words = [quoted(program), b"server \"$@\"".to_vec()].into_iter().chain(arguments.iter().map(quoted));
    script.extend(exec(words));
    script
}

/// Returns variables from which Zabra reads the same flags. Only Java's own variable can hold a value with blanks.
pub(super) fn flag_variables(flags: &Flags) -> Vec<(&'static str, String)> {
    let is_used =
        |name: &str| !is_java_only(name) && !JVM_FLAGS.iter().any(|prefix| name.starts_with(prefix));
    let last: BTreeMap<_, _> = flags.iter().map(|flag| (&flag.name, &flag.value)).collect();
    let words =
        last.iter().filter(|(name, _)| is_used(name)).map(|(name, value)| format!("-D{name}={value}"));
    let (blank, plain): (Vec<_>, Vec<_>) = words.partition(|word| word.contains(char::is_whitespace));
    let blank: Vec<_> = blank.iter().map(|word| format!("\"{}\"", word.replace('"', "\"'\"'\""))).collect();
    let mut variables = vec![("SERVER_JVMFLAGS", plain.join("\n"))];
    variables.extend((!blank.is_empty()).then(|| ("JAVA_TOOL_OPTIONS", blank.join("\n"))));
    variables
}

fn zookeeper_start(launch: &Launch) -> Vec<u8> {
    let variables = launch
        .environment
        .iter()
        .filter(|(name, _)| !["PWD", "OLDPWD", "SHELLOPTS", "_"].contains(&name.as_str()));
    let mut script: Vec<_> = variables.flat_map(|(name, value)| export(name, value)).collect();
    script.extend(exec(launch.words.iter().map(quoted)));
    script
}

/// Returns nothing for a name that the shell cannot set.
pub(super) fn export(name: &str, value: impl AsRef<OsStr>) -> Vec<u8> {
    let is_valid = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_valid { [b"export ", name.as_bytes(), b"=", &*quoted(value), b"\n"].concat() } else { Vec::new() }
}

fn exec(words: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    [b"exec ", &*words.collect::<Vec<_>>().join(&b' '), b"\n"].concat()
}

pub(super) fn quoted(word: impl AsRef<OsStr>) -> Vec<u8> {
    let parts: Vec<_> = word.as_ref().as_bytes().split(|&byte| byte == b'\'').collect();
    [b"'", &*parts.join(&b"'\\''"[..]), b"'"].concat()
}

/// Writes a file that only the server's user can read. That user may own the parent directory while the caller is
/// root, so links are not followed.
fn write_private(dir: &Path, name: &str, contents: &[u8], owner: &Launch) -> io::Result<()> {
    let is_new = match fs::create_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
        result => result.map(|()| true)?,
    };
    let dir = File::from(rustix::fs::open(
        dir,
        OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
    )?);
    if is_new {
        dir.set_permissions(Permissions::from_mode(0o755))?;
    }
    // If the old file stays, creating the new one fails.
    let _ = rustix::fs::unlinkat(&dir, name, AtFlags::empty());
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::openat(&dir, name, flags, Mode::RUSR | Mode::WUSR)?);
    fchown(&file, Some(owner.uid), None)?;
    file.write_all(contents)?;
    file.sync_all()?;
    dir.sync_all()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn saved_flags_are_read_back_unchanged(values in proptest::collection::vec("[aD =#'\"\\\\é$@\n-]{0,8}", 1..4)) {
            let flags = values.iter().enumerate().fold(Flags::default(), |flags, (at, value)| flags.with(format!("f{at}"), value));
            let saved = flag_variables(&flags.clone().with("zookeeper.log.dir", "/logs"));
            let read = Flags::from_variables(|name| saved.iter().find(|(key, _)| *key == name).map(|(_, text)| text.into()));
            let pairs = |flags: &Flags| flags.iter().map(|flag| (flag.name.clone(), flag.value.clone())).collect::<BTreeMap<_, _>>();
            prop_assert_eq!(pairs(&read), pairs(&flags));
        }
    }
}
