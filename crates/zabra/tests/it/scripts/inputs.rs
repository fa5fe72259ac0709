//! Flags, commands and passwords in the encodings and formats found in real files.

use std::fs;
use std::process::{Command, Output};

use zabra_embedded::blocking::Server;

use super::{Install, stderr, stdout};

/// Encodes `text` as Windows tools do: with a byte-order mark, in UTF-8, UTF-16LE and UTF-16BE.
fn encodings(text: &str) -> [Vec<u8>; 3] {
    let text = format!("\u{feff}{text}");
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

fn zabra(install: &Install, words: &[&str]) -> Command {
    let mut command = Command::new(crate::zabra_bin());
    command.args(words).current_dir(install.dir.path());
    command
}

fn with_input(words: &[&str], input: &[u8]) -> Output {
    let install = Install::new("");
    let file = install.dir.path().join("input");
    fs::write(&file, input).unwrap();
    zabra(&install, words).stdin(fs::File::open(file).unwrap()).output().unwrap()
}

#[test]
fn flags_in_argument_files_are_applied() {
    let install = Install::new("");
    // The error about the invalid value proves that the flag was read.
    fs::write(install.dir.path().join("flags"), "-Xmx1g\n\"-Dzookeeper.snapCount=very many\"\n").unwrap();
    for (variable, value) in [
        ("SERVER_JVMFLAGS", "@flags"),
        ("JDK_JAVA_OPTIONS", "@flags"),
        ("JVMFLAGS", "-XX:VMOptionsFile=flags"),
        ("JAVA_TOOL_OPTIONS", "-XX:VMOptionsFile=flags"),
    ] {
        let done =
            zabra(&install, &["server", "--check", "conf/zoo.cfg"]).env(variable, value).output().unwrap();
        assert!(stderr(&done).contains("very many"), "{variable}: {done:?}");
    }
}

#[test]
fn server_and_client_fail_to_start_if_jvm_flags_are_unreadable() {
    let install = Install::new("");
    let (server, client) = (
        ["server", "--check", "conf/zoo.cfg"],
        ["ask", "--server", &format!("127.0.0.1:{}", install.port), "ruok"],
    );
    for (words, variable, value, expected) in [
        (&server[..], "SERVER_JVMFLAGS", "@missing", "cannot read flags from missing"),
        (&server, "JVMFLAGS", "@conf", "not a regular file"),
        (&server, "JAVA_TOOL_OPTIONS", "-Dpassword=hunter'2", "a quote is not closed"),
        (&client, "CLIENT_JVMFLAGS", "@missing", "cannot read flags from missing"),
    ] {
        let done = zabra(&install, words).env(variable, value).output().unwrap();
        let message = stderr(&done);
        assert!(
            !done.status.success() && message.contains(variable) && message.contains(expected),
            "{done:?}"
        );
        assert!(!message.contains("hunter"), "{message}");
    }
}

#[test]
fn piped_commands_may_have_a_byte_order_mark_and_comments() {
    let server = Server::start().unwrap();
    for shell in ["shell", "zkcli"] {
        for input in encodings("create /a é#\r\n# it's a note\r\n\r\nget /a\r\ndelete /a\r\n  # the end") {
            let done = with_input(&[shell, "-server", &server.connect_string()], &input);
            assert_eq!((done.status.code(), &*stderr(&done)), (Some(0), "Created /a\n"), "{shell}");
            assert!(stdout(&done).contains("é#\n"), "{done:?}");
        }
    }
}

#[test]
fn error_for_non_utf8_piped_command_includes_line_number() {
    let server = Server::start().unwrap();
    let done =
        with_input(&["shell", "-server", &server.connect_string()], b"# M\xfcller\ncreate /a M\xfcller\n");
    assert!(stderr(&done).starts_with("line 2 is not UTF-8"), "{done:?}");
}

#[test]
fn piped_passwords_may_have_a_byte_order_mark_and_empty_lines() {
    for input in encodings("u:p\r\n\r\n") {
        let done = with_input(&["digest", "-"], &input);
        assert_eq!((done.status.code(), &*stdout(&done)), (Some(0), "u:p->u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=\n"));
    }
}

#[test]
fn password_files_may_have_a_byte_order_mark_and_empty_lines() {
    let install = Install::new(&format!(
        "secureClientPort={}\nssl.keyStore.location={}\nssl.keyStore.passwordPath=password\nssl.trustStore.location={}\n",
        zabra_testkit::free_port().unwrap(),
        super::status::fixture("stores/keytool.jks"),
        super::status::fixture("certificates/ca.pem"),
    ));
    let check = |contents: &[u8]| {
        fs::write(install.dir.path().join("password"), contents).unwrap();
        zabra(&install, &["server", "--check", "conf/zoo.cfg"]).output().unwrap()
    };
    for contents in encodings("secret\r\n").into_iter().chain([b"secret\n\n".to_vec(), b"secret\r".to_vec()])
    {
        let done = check(&contents);
        assert!(done.status.success(), "{contents:?}: {done:?}");
    }
    assert!(!check(b"secret2\n\n").status.success());
    assert!(stderr(&check(b"s\xe9cret")).contains("UTF-8"));
}

#[test]
fn jaas_file_may_be_encoded_in_utf16_and_may_be_specified_as_a_url() {
    let install =
        Install::new("authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n");
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let text = format!(
        "Server {{ {module} user_ann=pw/*old*/; }};\r\nClient {{ {module} username=ann password=\"pw\"; }};\x1a"
    );
    let file = install.dir.path().join("my users.conf");
    fs::write(&file, &text).unwrap();
    let flag =
        format!("-Djava.security.auth.login.config=file:{}/my%20users.conf", install.dir.path().display());
    let started = install.command("zkServer.sh", &["start"]).env("JVMFLAGS", &flag).output().unwrap();
    assert!(started.status.success(), "{started:?}");
    for contents in encodings(&text) {
        fs::write(&file, contents).unwrap();
        let mut shell =
            install.command("zkCli.sh", &["-server", &format!("127.0.0.1:{}", install.port), "whoami"]);
        let done = shell.env("JVMFLAGS", &flag).output().unwrap();
        assert!(stdout(&done).contains("sasl: ann\n"), "{done:?}");
    }
}
