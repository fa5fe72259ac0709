//! Differential tests: generated inputs go to Zabra's parsers and to Java's, and the results must agree.
//!
//! `ZABRA_TEST_SEED=N` selects other inputs.
//!
//! Test tags: serial

mod auth_to_local;
mod jaas;

use std::fs;

use zabra_testkit::{Rng, ZooKeeperInstall};

fn rng() -> Rng {
    Rng::new(std::env::var("ZABRA_TEST_SEED").map_or(2181, |seed| seed.parse().unwrap()))
}

fn pick(rng: &mut Rng, items: &[&'static str]) -> &'static str {
    items[rng.below(items.len())]
}

/// Runs all cases in one JVM. A case and its result are lists of strings; the result is `None` if Java threw an exception.
fn ask_java(mode: &str, flags: &[String], cases: &[Vec<String>]) -> Vec<Option<Vec<String>>> {
    let folder = tempfile::tempdir().unwrap();
    let encode = |field: &String| field.bytes().map(|byte| format!("{byte:02x}")).collect::<String>();
    let lines: Vec<_> =
        cases.iter().map(|case| case.iter().map(encode).collect::<Vec<_>>().join(",")).collect();
    fs::write(folder.path().join("cases"), lines.join("\n") + "\n").unwrap();
    let output = ZooKeeperInstall::require()
        .java(256)
        .args([
            "-XX:TieredStopAtLevel=1",
            "-Djava.security.krb5.realm=HOME",
            "-Djava.security.krb5.kdc=localhost",
        ])
        .args(flags)
        .args([concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/java/Oracle.java"), mode])
        .arg(folder.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let decode = |field: &str| {
        let bytes = (0..field.len()).step_by(2).map(|at| u8::from_str_radix(&field[at..at + 2], 16).unwrap());
        String::from_utf8(bytes.collect()).unwrap()
    };
    let results: Vec<_> = fs::read_to_string(folder.path().join("results"))
        .unwrap()
        .lines()
        .map(|line| Some(line.strip_prefix("ok")?.split(',').skip(1).map(decode).collect()))
        .collect();
    assert_eq!(results.len(), cases.len());
    results
}

/// Panics if any results differ from Java's, and prints the 25 shortest differences, which are the easiest to
/// understand.
fn assert_no_differences(mut differences: Vec<String>) {
    differences.sort_by_key(String::len);
    let count = differences.len();
    assert!(count == 0, "{count} results differ from Java's:\n{}", differences[..count.min(25)].join("\n"));
}
