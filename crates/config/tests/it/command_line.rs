//! `zabra server` with zero, one or several arguments.

use std::fs;
use std::time::Duration;

use zabra_config::{BusyPort, Config, ConfigError, Endpoint, Flags, Loaded, Mode, Source};

use super::flags;

fn run(arguments: &[&str]) -> Result<Loaded, ConfigError> {
    let arguments: Vec<_> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
    Config::from_command_line(&arguments, &Flags::default())
}

#[test]
fn default_configuration_is_used_when_there_are_no_arguments() {
    let Loaded { config, notices } = run(&[]).unwrap();
    assert_eq!(notices, []);
    assert_eq!(config, Config::default());
    assert_eq!(config.listen.connections_per_host_max, None, "all clients are on this machine");
    assert_eq!(config.listen.client, Some(Endpoint::loopback(2181)));
    assert_eq!(config.storage.data_dir.to_str(), Some("./zabra-data"));
    assert_eq!(config.admin.listen, Endpoint::loopback(8080));
    assert!(config.admin.enabled);
    assert_eq!(config.admin.busy_port, BusyPort::DisableAdminServer);
    assert_eq!(config.metrics.http, None);
    assert_eq!(config.refusals(), []);
}

#[test]
fn command_line_flags_override_the_default_configuration() {
    let given = flags("-Dzookeeper.snapCount=7 -Dzookeeper.admin.enableServer=false -Djute.maxbuffer=5000");
    let config = Config::from_command_line(&[], &given).unwrap().config;
    assert_eq!(config.storage.snap_count, 7);
    assert!(!config.admin.enabled);
    assert_eq!((config.requests.packet_max, config.requests.extra_size), (5000, 5000));
    assert_eq!(config.listen.client, Some(Endpoint::loopback(2181)));
}

#[test]
fn standalone_server_can_be_configured_with_command_line_arguments_instead_of_a_file() {
    let config = run(&["2182", "/nowhere/zabra"]).unwrap().config;
    assert_eq!(config.source, Source::Arguments);
    assert_eq!(config.mode, Mode::Standalone);
    assert_eq!(config.listen.client, Some(Endpoint::any(2182)));
    assert_eq!(config.storage.data_log_dir.to_str(), Some("/nowhere/zabra"));
    assert_eq!(config.sessions.tick_time, Duration::from_secs(3));
    assert_eq!(config.listen.connections_per_host_max, None);
    assert!(config.storage.purge.after_snapshots);
    assert_eq!(run(&["2182", "here"]).unwrap().notices, []);
    let config = run(&["2182", "/nowhere/zabra", "100", "5"]).unwrap().config;
    assert_eq!(config.sessions.timeout_max, Duration::from_secs(2));
    assert_eq!(config.listen.connections_per_host_max, Some(5));
}

#[test]
fn invalid_arguments_are_reported() {
    let many = "command line: expected either a configuration file or the arguments: port dataDir [tickTime] [maxClientCnxns]";
    for (arguments, message) in [
        (&["port", "/d"][..], "command line: clientPort=port: expected a port, 0 to 65535"),
        (&["1", ""], "command line: dataDir=: expected a path"),
        (&["1", "/d", "0"], "command line: tickTime=0: expected a whole number of at least 1 (ms)"),
        (&["1", "/d", "2", "3", "4"], many),
    ] {
        assert_eq!(run(arguments).unwrap_err().to_string(), message);
    }
    assert_eq!(ConfigError::EXIT_CODE, 2);
}

#[test]
fn single_command_line_argument_is_treated_as_the_config_file_path() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("zoo.cfg");
    let text = "# mine\ndataDir=./data\nclientPort=2181\n";
    fs::write(&path, text).unwrap();
    let config = run(&[path.to_str().unwrap()]).unwrap().config;
    assert_eq!(config.source.text(), Some(text));
    assert_eq!(config.source, Source::File { path, text: text.to_owned() });

    let missing = dir.path().join("nothing.cfg");
    let error = run(&[missing.to_str().unwrap()]).unwrap_err();
    assert!(matches!(&error, ConfigError::NoFile { path, .. } if *path == missing));
}

#[test]
fn error_for_a_missing_config_file_lists_nearby_files() {
    let dir = tempfile::tempdir().unwrap();
    let error_for = |name: &str| {
        let error = run(&[dir.path().join(name).to_str().unwrap()]).unwrap_err().to_string();
        error.replace(dir.path().to_str().unwrap(), "conf")
    };
    let enough = "a minimal configuration needs two lines: dataDir=… and clientPort=2181";
    assert_eq!(error_for("zoo.cfg"), format!("conf/zoo.cfg: there is no such file; {enough}"));
    fs::write(dir.path().join("zoo_sample.cfg"), "").unwrap();
    assert_eq!(
        error_for("zoo.cfg"),
        format!("conf/zoo.cfg: there is no such file; conf contains zoo_sample.cfg; {enough}")
    );
    assert_eq!(error_for("none/zoo.cfg"), "conf/none/zoo.cfg: there is no directory conf/none");
    assert_eq!(
        error_for(""),
        "conf/: is a directory, not a configuration file; conf/ contains zoo_sample.cfg"
    );
}
