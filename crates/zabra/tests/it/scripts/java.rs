//! Checks that Zabra derives the same system properties from randomly generated JVM flags as Java does when
//! started by ZooKeeper's scripts.
//!
//! `ZABRA_TEST_SEED=N` selects other inputs.
//!
//! Test tags: serial

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use zabra_config::Flags;
use zabra_testkit::{Rng, ZooKeeperInstall};

const TEXT: &[&str] = &["a", "b", "=", "é", "$HOME", "*", "`", ";", "-D", "@", "\\", "\\n", "#", "'", "\""];

/// The rules for splitting a string into flags.
#[derive(Clone, Copy, PartialEq)]
enum Syntax {
    Script,
    Jvm,
    Launcher,
    ArgumentFile,
}

struct Generator<'a> {
    rng: Rng,
    folder: &'a Path,
    files: usize,
    /// Whether a `-XX:VMOptionsFile` flag has already been generated for this test case. Java allows only one
    /// on the command line.
    has_options_file: bool,
}

impl Generator<'_> {
    fn text(&mut self, more: &[&str], without: &str) -> String {
        let items = [TEXT, more].concat();
        let text: String = (0..self.rng.below(4)).map(|_| *self.rng.pick(&items)).collect();
        text.replace(|c| without.contains(c), "")
    }

    fn value(&mut self, syntax: Syntax) -> String {
        if syntax == Syntax::Script {
            return self.text(&[], "");
        }
        let quote = *self.rng.pick(&["'", "\""]);
        let (plain, quoted) = if syntax == Syntax::ArgumentFile {
            let escape =
                *self.rng.pick(&["", "", "\\t", "\\\\", "\\\"", "\\'", "\\q", "\\\n   ", "\\\r\n\t"]);
            (self.text(&[], "'\"#"), self.text(&[" ", "\t"], &format!("{quote}\\")) + escape)
        } else {
            (self.text(&[], "'\""), self.text(&[" ", " -Dt.0=x", "\n"], quote))
        };
        match self.rng.below(60) {
            0 => format!("{plain}{quote}{quoted}x\n"),
            1..20 => plain,
            20..40 => format!("{quote}{quoted}{quote}{plain}"),
            _ => format!("{plain}{quote}{quoted}{quote}"),
        }
    }

    fn file(&mut self, syntax: Syntax) -> String {
        self.files += 1;
        let path = self.folder.join(format!("flags{}", self.files));
        fs::write(&path, self.flags(syntax, false)).unwrap();
        path.display().to_string()
    }

    fn flags(&mut self, syntax: Syntax, may_name_files: bool) -> String {
        let blanks: &[&str] = match syntax {
            Syntax::Script => &[" ", "  ", "\t", "\n"],
            Syntax::Jvm | Syntax::Launcher => &[" ", "\t", "\r\n", "\x0b", "\x0c"],
            Syntax::ArgumentFile => &[" ", "\n", "\r\n", "\r", "\x0c", " # it's -Dt.0=x\n", "\n#\r"],
        };
        let mut text = String::new();
        for _ in 0..=self.rng.below(6) {
            text += *self.rng.pick(blanks);
            // Use few distinct property names, so that the same property is set in several environment
            // variables and their precedence is tested.
            let name = format!("t.{}", self.rng.below(40));
            text += &match self.rng.below(16) {
                0 => (*self.rng.pick(
                    &["-Xss1m", "-ea", "--add-opens java.base/java.lang=ALL-UNNAMED"]
                        [..2 + usize::from(syntax == Syntax::Script)],
                ))
                .to_owned(),
                1 => format!("-D{name}"),
                2..4 if may_name_files && syntax != Syntax::Jvm => {
                    format!("@{}", self.file(Syntax::ArgumentFile))
                }
                4 if may_name_files && !std::mem::replace(&mut self.has_options_file, true) => {
                    format!("-XX:VMOptionsFile={}", self.file(Syntax::Jvm))
                }
                _ => format!("-D{name}={}", self.value(syntax)),
            };
        }
        text
    }
}

/// Compiles stub versions of ZooKeeper's main classes. The stubs only print the system properties.
fn compile_main_classes(folder: &Path) {
    let mut javac = Command::new("javac");
    javac.arg("-d").arg(folder);
    let source = include_str!("PrintProperties.java");
    for (package, class) in [
        ("org.apache.zookeeper.server.quorum", "QuorumPeerMain"),
        ("org.apache.zookeeper", "ZooKeeperMain"),
        ("org.apache.zookeeper.client", "FourLetterWordMain"),
    ] {
        let file = folder.join(format!("{class}.java"));
        fs::write(&file, format!("package {package};\n{}", source.replace("PrintProperties", class)))
            .unwrap();
        javac.arg(file);
    }
    assert!(javac.status().unwrap().success());
}

/// Parses the properties that `PrintProperties` printed. Returns `None` if Java did not start.
fn printed_properties(output: &str) -> Option<BTreeMap<String, String>> {
    let decode = |hex: &str| {
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
        String::from_utf8(bytes.collect()).unwrap()
    };
    let pairs = output.split("Mode ").skip(1).filter_map(|entry| entry.trim().split_once(':'));
    output
        .contains("Mode started")
        .then(|| pairs.map(|(name, value)| (decode(name), decode(value))).collect())
}

#[test]
#[ignore = "needs ZooKeeper's scripts"]
fn flags_yield_the_same_system_properties_as_java() {
    let scripts = ZooKeeperInstall::require().kazoo_python().ancestors().nth(3).unwrap().join("scripts/bin");
    assert!(scripts.exists(), "{} is missing: run `testing/interop/install secured`", scripts.display());
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    compile_main_classes(folder);
    fs::write(folder.join("zoo.cfg"), format!("dataDir={}\nclientPort=2181\n", folder.display())).unwrap();
    let seed = std::env::var("ZABRA_TEST_SEED").map_or(2181, |seed| seed.parse().unwrap());
    let mut generator = Generator { rng: Rng::new(seed), folder, files: 0, has_options_file: false };
    let (cases, mut compared) = (150, 0);
    for case in 0..cases {
        generator.has_options_file = false;
        let variables = BTreeMap::from(
            [
                ("JAVA_TOOL_OPTIONS", Syntax::Jvm),
                ("JDK_JAVA_OPTIONS", Syntax::Launcher),
                ("SERVER_JVMFLAGS", Syntax::Script),
                ("CLIENT_JVMFLAGS", Syntax::Script),
                ("JVMFLAGS", Syntax::Script),
                ("_JAVA_OPTIONS", Syntax::Jvm),
            ]
            .map(|(name, syntax)| (name, generator.flags(syntax, true))),
        );
        let variable = |name: &str| variables.get(name).map(Into::into);
        let (script, argument, flags) = match case % 3 {
            0 => ("zkServer.sh", "start-foreground", Flags::from_variables(variable)),
            1 => ("zkServer.sh", "status", Flags::of_status(variable)),
            _ => ("zkCli.sh", "ls", Flags::of_client(variable)),
        };
        let output = Command::new("bash")
            .arg(scripts.join(script))
            .arg(argument)
            .envs(&variables)
            .envs(["ZOOCFGDIR", "ZOO_LOG_DIR", "CLASSPATH"].map(|name| (name, folder)))
            .envs([("JMXDISABLE", "true"), ("LC_ALL", "C.UTF-8")])
            .current_dir(folder)
            .output()
            .unwrap();
        let context = format!("case {case}, {script} {argument}: {variables:#?}\n{:?}", flags.problems());
        match printed_properties(&String::from_utf8_lossy(&output.stdout)) {
            // In an argument file, Java drops a flag that contains an unquoted `#`. Zabra reports an error
            // instead.
            Some(_) if flags.problems().iter().any(|problem| problem.text.contains("# inside a flag")) => {}
            Some(java) => {
                let ours = flags.iter().filter(|flag| flag.name.starts_with("t."));
                let ours: BTreeMap<_, _> = ours.map(|flag| (flag.name.clone(), flag.value.clone())).collect();
                assert_eq!((ours, flags.problems()), (java, &[][..]), "{context}");
                compared += 1;
            }
            None if String::from_utf8_lossy(&output.stderr).contains("Unmatched quote") => {
                assert!(!flags.problems().is_empty(), "{context}");
            }
            None => {}
        }
    }
    assert!(compared > cases / 2, "only {compared} cases were compared");
}
