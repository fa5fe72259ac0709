//! The reports about a znode that runs out of sequence numbers.
//!
//! Test tags: slow

use super::{SUPER_USER, Server};

const LEFT: &str = "zabra_sequence_numbers_left";

fn succeed(server: &Server, words: &[&str]) -> String {
    let (is_success, output) = server.zabra(words);
    assert!(is_success, "{words:?}: {output}");
    output
}

fn raise_counter(server: &Server, counter: i32) {
    let marker = format!("/queue/.zabra-sequence-{counter}");
    ["create", "delete"].into_iter().for_each(|command| {
        drop(succeed(server, &["shell", "--auth", "digest:super:secret", command, &marker]))
    });
}

fn status(server: &Server) -> String {
    server.zabra(&["status", &server.clients.to_string()]).1
}

#[test]
fn counter_is_reported_from_half_of_its_range_to_its_end() {
    let server = Server::start("", SUPER_USER);
    let create = ["shell", "create", "-s", "/queue/item-"];
    succeed(&server, &["shell", "create", "/queue"]);
    raise_counter(&server, (1 << 30) - 1);
    assert!(server.metric(LEFT).is_none() && !status(&server).contains("sequence"));

    succeed(&server, &create);
    assert_eq!(server.metric(LEFT), Some(1_073_741_823.0));
    let report = succeed(&server, &["status", &server.clients.to_string()]);
    assert!(report.contains("has 1073741823 left") && !report.contains("/queue"), "{report}");
    assert!(server.wait_for_log_line("more than half of its sequence numbers").contains("/queue"));

    raise_counter(&server, i32::MAX - 1);
    assert!(succeed(&server, &create).contains("item-2147483646"));
    let (is_created, output) = server.zabra(&create);
    assert!(!is_created && output.contains("/queue has no sequence numbers left"), "{output}");
    assert_eq!(server.metric(LEFT), Some(0.0));
    assert!(status(&server).contains("no sequence numbers left"));
    assert!(server.wait_for_log_line("no sequence numbers left").contains("/queue"));
}

#[test]
fn high_counter_is_reported_after_a_restart_and_after_a_restore() {
    let mut server = Server::start("", SUPER_USER);
    let recreate = |server: &Server| {
        ["delete", "create"]
            .into_iter()
            .for_each(|command| drop(succeed(server, &["shell", command, "/queue"])));
        assert_eq!(server.metric(LEFT), None);
    };
    succeed(&server, &["shell", "create", "/queue"]);
    succeed(&server, &["backup", "low.backup"]);
    raise_counter(&server, i32::MAX - 5);
    succeed(&server, &["backup", "high.backup"]);
    // A restore keeps the higher counter of the replaced data, and leaves it in a snapshot for the restart.
    succeed(&server, &["restore", "low.backup", "--yes"]);
    assert_eq!(server.metric(LEFT), Some(5.0));
    server.restart();
    assert_eq!(server.metric(LEFT), Some(5.0));
    server.wait_for_log_line("more than half of its sequence numbers");

    recreate(&server);
    let output = succeed(&server, &["restore", "high.backup", "--path", "/queue", "--yes"]);
    assert!(output.contains("/queue gets its old sequence counter back"), "{output}");
    assert_eq!(server.metric(LEFT), Some(5.0));
    recreate(&server);
    succeed(&server, &["restore", "high.backup", "--yes", "--force"]);
    assert_eq!(server.metric(LEFT), Some(5.0));
}
