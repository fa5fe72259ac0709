//! Namespaces in `zabra history` and `zabra status`.
//!
//! Test tags: slow

use super::{SUPER_USER, Server};

#[test]
fn history_is_only_for_members_and_status_warns_of_a_full_namespace() {
    let server = Server::start("", SUPER_USER);
    let succeed = |words: &[&str]| {
        let (is_success, output) = server.zabra(words);
        assert!(is_success, "{words:?}: {output}");
        output
    };
    let address = server.clients.to_string();
    succeed(&[
        "namespace",
        "create",
        "pay",
        "--path",
        "/pay",
        "--member",
        "digest:ann:7RJfAeIvrl4zdj6sS2fXrQHDvHM=",
        "--znodes",
        "2",
    ]);
    assert!(!succeed(&["status", &address]).contains("80%"));
    succeed(&["shell", "--auth", "digest:ann:secret", "create", "/pay/key", "classified"]);
    let report = succeed(&["status", &address]);
    assert!(
        report.contains("A namespace has used 80% or more of a limit") && !report.contains("pay"),
        "{report}"
    );

    let history = |path, login| server.zabra(&["history", path, "-s", &address, "--auth", login]);
    let (is_success, output) = history("/pay/key", "digest:ann:secret");
    assert!(is_success && output.contains("create  /pay/key"), "{output}");
    let [existing, missing] = ["/pay/key", "/pay/gone"].map(|path| history(path, "digest:sam:secret"));
    assert!(!existing.0 && existing.1.contains("a namespace that you may not enter"), "{}", existing.1);
    assert_eq!(existing.1.replace("/pay/key", "/pay/gone"), missing.1);
}
