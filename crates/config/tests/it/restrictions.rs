//! Restrictions that are written wrongly, and healthy files that resemble them.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use zabra_config::{Config, Flags, IGNORED_FLAGS, RestrictionRequests};

use super::{config, read_with};

/// Each restriction with its restricting value, and with the default.
const RESTRICTIONS: [(&str, &str, &str); 16] = [
    ("sessionRequireClientSASLAuth", "true", "false"),
    ("enforce.auth.enabled", "true", "false"),
    ("sslQuorum", "true", "false"),
    ("quorum.auth.serverRequireSasl", "true", "false"),
    ("quorum.auth.learnerRequireSasl", "true", "false"),
    ("clientPortAddress", "127.0.0.1", "0.0.0.0"),
    ("secureClientPortAddress", "zoo1", "::"),
    ("admin.serverAddress", "localhost", "0.0.0.0"),
    ("metricsProvider.httpHost", "10.0.0.1", "0.0.0.0"),
    ("admin.enableServer", "false", "true"),
    ("admin.forceHttps", "true", "false"),
    ("admin.needClientAuth", "true", "false"),
    ("admin.console", "false", "true"),
    ("admin.metrics", "false", "true"),
    ("admin.snapshot.enabled", "false", "true"),
    ("admin.restore.enabled", "false", "true"),
];

/// A member that every restriction would affect. `lines` start at line 2.
fn member(lines: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    let text = format!(
        "dataDir={}\n{lines}\nclientPort=1\nsecureClientPort=2\ninitLimit=5\nsyncLimit=2\nserver.1=10.0.0.1:3:4\n\
         server.2=10.0.0.2:3:4\nadmin.portUnification=true\n\
         metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n",
        dir.path().display()
    );
    let flags = Flags::from_variables(|name| Some(variables.iter().find(|it| it.0 == name)?.1.into()));
    read_with(&text, &flags).map(|loaded| loaded.config).map_err(|error| error.to_string())
}

/// Returns the refused keys of a member. A setting that starts with a space is passed as flags.
fn refused(setting: &str, ignored: &str) -> Vec<&'static str> {
    let (lines, flags) = if setting.starts_with(' ') { ("", setting) } else { (setting, "") };
    let config = member(lines, &[("JVMFLAGS", flags), (IGNORED_FLAGS, ignored)]).unwrap();
    config.refusals().iter().map(|refusal| refusal.key).collect()
}

#[test]
fn each_kind_of_mistake_is_refused() {
    for (setting, key) in [
        ("zookeeper.sessionRequireClientSASLAuth=true", "sessionRequireClientSASLAuth"),
        ("sessionRequireClientSASLAuth=true # comment", "sessionRequireClientSASLAuth"),
        ("sessionRequireClientSASLAuth=ture", "sessionRequireClientSASLAuth"),
        ("sessionRequireClientSASLAuth=${SASL}", "sessionRequireClientSASLAuth"),
        ("requireClientSASLAuth=true", "sessionRequireClientSASLAuth"),
        (" -Dzookeeper.sessionRequireClientSASLAuth", "sessionRequireClientSASLAuth"),
        ("enforce.auth.enable=true", "enforce.auth.enabled"),
        ("enforce.auth=yes", "enforce.auth.enabled"),
        ("enforce.auth.enabled=\"true\"", "enforce.auth.enabled"),
        ("enforce.auth.enabled\u{200b}=true", "enforce.auth.enabled"),
        ("-Dzookeeper.enforce.auth.enabled=true", "enforce.auth.enabled"),
        ("4lw.commands.whitelist=srvr,\\\nenforce.auth.enabled=true", "enforce.auth.enabled"),
        (" -Denforce.auth.enabled=true", "enforce.auth.enabled"),
        (" -Dzookeper.enforce.auth.enabled=true", "enforce.auth.enabled"),
        (" -Dzookeeper.enforce.auth.enabled:true", "enforce.auth.enabled"),
        (" zookeeper.enforce.auth.enabled=true", "enforce.auth.enabled"),
        (" \u{2013}Dzookeeper.enforce.auth.enabled=true", "enforce.auth.enabled"),
        (" -Da=b-Dzookeeper.enforce.auth.enabled=true", "enforce.auth.enabled"),
        ("sslquorum=true", "sslQuorum"),
        ("ssl.quorum.enabled=true", "sslQuorum"),
        (" -Dzookeeper.sslQuorum=true", "sslQuorum"),
        ("quorum.auth.serverRequireSASL=true", "quorum.auth.serverRequireSasl"),
        (" -Dquorum.auth.learnerRequireSasl=true", "quorum.auth.learnerRequireSasl"),
        ("clientPortAdress=127.0.0.1", "clientPortAddress"),
        ("hbase.zookeeper.property.clientPortAddress=zoo1", "clientPortAddress"),
        ("secure.clientPortAddress=zoo1", "secureClientPortAddress"),
        ("serverAddress=127.0.0.1", "admin.serverAddress"),
        ("metricsProvider.httphost=127.0.0.1", "metricsProvider.httpHost"),
        ("admin.enableServer=no", "admin.enableServer"),
        ("admin.enableServer=false # off", "admin.enableServer"),
        ("admin.enabled=false", "admin.enableServer"),
        ("admin.server.enabled=false", "admin.enableServer"),
        ("admin.forceHttps=1", "admin.forceHttps"),
        ("admin.enableServer=false\nadmin.snapshot.enable=false", "admin.snapshot.enabled"),
        ("admin.enableServer=false\nadmin.restore.enable=false", "admin.restore.enabled"),
        ("admin.consol=read-only", "admin.console"),
        ("admin.bindAddress=127.0.0.1", "admin.serverAddress"),
        ("admin.serverHost=zoo1", "admin.serverAddress"),
        (" -Dzookeeper.admin.bind=::1", "admin.serverAddress"),
        ("admin.serverAddress=\"127.0.0.1\"", "admin.serverAddress"),
        ("metricsProvider.httpHost='127.0.0.1'", "metricsProvider.httpHost"),
        ("clientPortBindAddress=10.0.0.1", "clientPortAddress"),
        ("secureClientPortHost=localhost", "secureClientPortAddress"),
        ("admin.disableServer=true", "admin.enableServer"),
        ("admin.server.disabled=yes", "admin.enableServer"),
    ] {
        assert_eq!(refused(setting, ""), [key], "{setting}");
    }
}

#[test]
fn refusal_names_the_line_the_spelling_and_the_way_out_but_no_value() {
    let refusals = member("sslquorum=true # hunter2", &[]).unwrap().refusals();
    assert_eq!(
        refusals[0].to_string(),
        "sslQuorum: zoo.cfg:2 asks for this restriction, but sslquorum does not set this key. To apply it, write the line \
         sslQuorum=true in the configuration file. To run without it, remove it, or add sslquorum to the variable \
         ZABRA_IGNORED_FLAGS"
    );
}

#[test]
fn mistake_that_would_shut_out_no_caller_is_accepted() {
    for setting in [
        "sslquorum=false",
        "sslquorum=true\nsslQuorum=false",
        "enforce.auth.enabled=no",
        "admin.enableServer=yes",
        "admin.enableServer=true # for the probes",
        "admin.enableServer=false\nadmin.forcehttps=true\nadmin.serveraddress=localhost",
        "admin.snapshot.enabled=no",
        "clientPortAdress=0.0.0.0:2181",
        "serverAddress=zoo1",
        "admin.bindAddress=0.0.0.0\nadmin.disableServer=false\nadmin.disableTrace=true",
        "admin.hostCheck=off\nadmin.maxConnectionPerHost=unlimited\nkafka.admin.host=10.0.0.1",
        "admin.enableServer=false\nadmin.serverAddress=\"127.0.0.1\"",
        " -Dadmin.host=10.0.0.1",
        "snapCount=5 # sslQuorum=true",
        "ssl.clientauth=need",
        "requireClientAuthScheme=sasl",
        " -Dserver.address=127.0.0.1 -Dspring.admin.console=false -XX:MaxRAM=1g",
    ] {
        assert_eq!(refused(setting, ""), [""; 0], "{setting}");
    }
    assert_eq!(
        config("sslquorum=true\nsecureClientPortAdress=zoo1\nadmin.needclientauth=true").refusals(),
        []
    );
}

#[test]
fn admin_server_is_off_with_false_in_any_letter_case() {
    let config = config("admin.enableServer=False");
    assert!(!config.admin.enabled && config.refusals().is_empty());
}

#[test]
fn client_address_that_cannot_take_effect_is_refused() {
    assert!(member("clientPortAddress=\"127.0.0.1\"", &[]).unwrap_err().contains("quotation marks"));
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    for (listed, expected) in [("2181", &["clientPortAddress"][..]), ("localhost:2181", &[])] {
        let lines =
            format!("dataDir={}\nclientPortAddress=localhost\nserver.1=a:1:2;{listed}", dir.path().display());
        assert_eq!(config(&lines).unapplied_restrictions(), expected);
    }
}

#[test]
fn variables_of_a_kubernetes_service_ask_for_no_restriction() {
    let mut requests = RestrictionRequests::default();
    for variable in ["ZOO_ADMIN_SERVICE_HOST", "ZOO_ADMIN_PORT_8080_TCP_ADDR"] {
        requests.add_variable(variable, "10.96.0.7");
    }
    assert_eq!(requests, RestrictionRequests::default());
}

#[test]
fn no_real_key_is_taken_for_a_restriction() {
    let page = zabra_config::reference();
    let known = page.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next());
    let others = include_str!("other_keys.txt").lines().filter(|line| !line.starts_with('#'));
    let names = known.chain(others.flat_map(str::split_whitespace));
    for name in names.filter(|name| RESTRICTIONS.iter().all(|(key, ..)| key != name)) {
        let mut requests = RestrictionRequests::default();
        for value in ["true", "false", "127.0.0.1"] {
            requests.add_variable("", &format!("{name}={value} -Dzookeeper.{name}={value}"));
        }
        assert_eq!(requests, RestrictionRequests::default(), "{name}");
    }
}

/// Returns `key` with one typing mistake at about the position `at`.
fn mistyped(key: &str, kind: u8, at: usize) -> String {
    let mut letters: Vec<_> = key.chars().collect();
    let at = at % (letters.len() - 1);
    match kind {
        0 => drop(letters.remove(at)),
        1 => letters.insert(at, letters[at]),
        2 => letters.swap(at, at + 1),
        3 => letters[at] = 'x',
        4 => return key.to_uppercase().replace('.', "_"),
        _ => return format!("zookeeper.{key}"),
    }
    letters.into_iter().collect()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(2181), ..ProptestConfig::with_cases(32) })]

    // Test tags: slow
    #[test]
    fn mistyped_restriction_is_refused_unless_it_is_harmless_or_ignored(
        (key, restricting, default) in prop::sample::select(&RESTRICTIONS[..]),
        (kind, at) in (0..6_u8, 0..64_usize),
        (before, after) in prop::sample::select(vec![("", ""), ("\"", "\""), ("", " # why"), ("", ";")]),
        is_flag in any::<bool>(),
    ) {
        let name = mistyped(key, kind, at);
        prop_assume!(name != key);
        let setting = |value: &str| match is_flag {
            true => format!(" -Dzookeeper.{name}={before}{value}{}", after.replace(' ', "")),
            false => format!("{name}={before}{value}{after}"),
        };
        prop_assert_eq!(refused(&setting(restricting), ""), [key], "{}", setting(restricting));
        prop_assert_eq!(refused(&setting(default), ""), [""; 0], "{}", setting(default));
        let listed = if is_flag { format!("zookeeper.{name}") } else { name.clone() };
        prop_assert_eq!(refused(&setting(restricting), &format!("other, {listed}")), [""; 0]);
    }

    // Test tags: slow
    #[test]
    fn name_with_any_characters_can_be_listed(extra in "[ ,;$`'\"\\\\*é\u{1}-]{1,3}", at in 0..9_usize) {
        let (start, end) = "sslQuorum".split_at(at);
        let escaped: String = extra.chars().map(|c| format!("\\u{:04x}", u32::from(c))).collect();
        let line = format!("zk.{start}{escaped}{end}=true");
        let config = member(&line, &[]).unwrap();
        let names = config.unapplied_restrictions();
        prop_assert_eq!(names.len(), 1);
        prop_assert!(names[0].bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)));
        prop_assert_eq!(refused(&line, names[0]), [""; 0]);
    }
}
