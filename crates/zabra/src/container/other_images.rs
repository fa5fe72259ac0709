//! Detects variables meant for the Bitnami and Confluent images. This image follows the official one, so it
//! reports them rather than silently ignoring them.

use super::configuration::Variables;

const SASL: &str = "mount a JAAS file, and set SERVER_JVMFLAGS=\"-Djava.security.auth.login.config=FILE \
                    -Dzookeeper.sessionRequireClientSASLAuth=true\"";
const QUORUM_SASL: &str = "mount a JAAS file, set its path in SERVER_JVMFLAGS, and put the quorum.auth.* settings into ZOO_CFG_EXTRA";
const TLS: &str = "put secureClientPort and the ssl.* settings into ZOO_CFG_EXTRA";
const QUORUM_TLS: &str = "put sslQuorum=true and the ssl.quorum.* settings into ZOO_CFG_EXTRA";
const NO_ADMIN: &str = "set ZOO_ADMINSERVER_ENABLED=false";
const EXTRA: &str = "put the corresponding zoo.cfg setting into ZOO_CFG_EXTRA";

/// Environment variables of the Bitnami and Confluent images that restrict access when enabled, each with
/// advice on the equivalent setting in this image. A name ending in `_` is a prefix.
const RESTRICT_WHEN_ON: [(&str, &str); 14] = [
    ("ZOO_ENABLE_AUTH", SASL),
    ("ZOO_ENABLE_QUORUM_AUTH", QUORUM_SASL),
    ("ZOO_TLS_CLIENT_ENABLE", TLS),
    ("ZOO_TLS_QUORUM_ENABLE", QUORUM_TLS),
    ("ZOOKEEPER_SECURE_CLIENT_PORT", TLS),
    ("ZOOKEEPER_CLIENT_PORT_UNIFICATION", TLS),
    ("ZOOKEEPER_SSL_QUORUM", QUORUM_TLS),
    ("ZOOKEEPER_QUORUM_AUTH_", QUORUM_SASL),
    ("ZOOKEEPER_AUTH_PROVIDER_", EXTRA),
    ("ZOOKEEPER_ENFORCE_AUTH_", EXTRA),
    ("ZOOKEEPER_REQUIRE_CLIENT_AUTH_SCHEME", SASL),
    ("ZOOKEEPER_SESSION_REQUIRE_CLIENT_SASL_AUTH", SASL),
    ("ZOOKEEPER_CLIENT_PORT_ADDRESS", EXTRA),
    ("ZOOKEEPER_ADMIN_SERVER_ADDRESS", EXTRA),
];

/// Environment variables of the Bitnami and Confluent images that restrict access when set to `no` or
/// `false`, each with advice on the equivalent setting in this image.
const RESTRICT_WHEN_OFF: [(&str, &str); 3] = [
    ("ALLOW_ANONYMOUS_LOGIN", SASL),
    ("ZOO_ENABLE_ADMIN_SERVER", NO_ADMIN),
    ("ZOOKEEPER_ADMIN_ENABLE_SERVER", NO_ADMIN),
];

/// Rejects environment variables meant for other ZooKeeper images if ignoring them would make the server less
/// secure than intended, or make an ensemble member start standalone.
pub(super) fn check(variables: &Variables, is_generated: bool) -> Result<(), String> {
    for (name, value) in variables.iter() {
        let is_done =
            |advice: &&str| *advice == NO_ADMIN && variables.get("ZOO_ADMINSERVER_ENABLED") == Some("false");
        let unread = (name == "KAFKA_OPTS").then(|| unread_flags(value, variables, is_generated));
        let value = unread.as_deref().unwrap_or(value);
        if let Some(advice) = restriction(name, value).filter(|advice| !(is_generated && is_done(advice))) {
            return Err(format!(
                "{name} is a security setting of another ZooKeeper container image, and has no effect here. Instead, {advice}. Then remove {name}"
            ));
        }
    }
    // Client applications also use `ZOOKEEPER_SERVERS`, for their connect string. Only entries with two ports
    // describe ensemble members.
    let servers = variables.get("ZOOKEEPER_SERVERS").unwrap_or_default().split(';');
    let peers: Vec<_> = servers.map(str::trim).filter(|server| is_peer(server)).collect();
    if is_generated && peers.len() > 1 && variables.get("ZOO_SERVERS").is_none() {
        let port =
            variables.get("ZOOKEEPER_CLIENT_PORT").and_then(|port| port.parse().ok()).unwrap_or(2181_u16);
        let lines: Vec<_> =
            (1..).zip(peers).map(|(id, peer): (u32, _)| format!("server.{id}={peer};{port}")).collect();
        return Err(format!(
            "ZOOKEEPER_SERVERS has no effect here, so each server would run standalone. Set ZOO_SERVERS=\"{}\", and use ZOO_MY_ID in \
             place of ZOOKEEPER_SERVER_ID",
            lines.join(" ")
        ));
    }
    Ok(())
}

/// Returns the names of variables that look like ZooKeeper settings but have no effect.
pub(super) fn ignored(variables: &Variables) -> Vec<&str> {
    let is_ignored = |&(name, value): &(&str, &str)| {
        let is_setting = name.starts_with("ZOO_") || name.starts_with("ZOOKEEPER_");
        is_setting && !Variables::is_known(name) && !is_service_link(name, value)
            || name == "KAFKA_OPTS" && value.contains("-D")
    };
    variables.iter().filter(is_ignored).map(|(name, _)| name).collect()
}

/// Returns the flags in `KAFKA_OPTS` that ask for something that is not in effect anyway.
fn unread_flags(flags: &str, variables: &Variables, is_generated: bool) -> String {
    let has =
        |name, word: &str| variables.get(name).is_some_and(|it| it.split_whitespace().any(|it| it == word));
    let is_in_effect = |flag: &str| match flag.strip_prefix("-Dzookeeper.admin.enableServer=") {
        Some("true") => true,
        Some("false") if is_generated && has("ZOO_ADMINSERVER_ENABLED", "false") => true,
        _ => has("SERVER_JVMFLAGS", flag) || has("JVMFLAGS", flag),
    };
    flags.split_whitespace().filter(|flag| !is_in_effect(flag)).collect::<Vec<_>>().join(" ")
}

/// If the environment variable is a security setting of another ZooKeeper image, returns advice on the
/// equivalent setting in this image.
fn restriction(name: &str, value: &str) -> Option<&'static str> {
    if name == "KAFKA_OPTS" {
        let mut names =
            value.split_whitespace().filter_map(|word| word.strip_prefix("-D")?.split('=').next());
        return names.any(zabra_config::restricts_access).then_some("put its -D flags into SERVER_JVMFLAGS");
    }
    if is_service_link(name, value) {
        return None;
    }
    // Bitnami turns ZOO_CFG_a_b into the zoo.cfg key a.b.
    if let Some(key) = name.strip_prefix("ZOO_CFG_").map(str::to_ascii_lowercase) {
        let is_security = ["auth", "ssl", "secure", "address"].iter().any(|word| key.contains(word));
        return is_security.then_some(EXTRA);
    }
    let is_off = ["no", "false", "0", "0.0.0.0"].iter().any(|off| value.eq_ignore_ascii_case(off));
    // Bitnami reads the value of NAME from the file in NAME_FILE.
    let name = name.trim_suffix("_FILE");
    let table = if is_off { &RESTRICT_WHEN_OFF[..] } else { &RESTRICT_WHEN_ON[..] };
    let matches = |known: &str| name == known || known.ends_with('_') && name.starts_with(known);
    table.iter().find(|(known, _)| matches(known)).map(|(_, advice)| *advice)
}

/// Returns whether Kubernetes set this variable for a service. Services are often named `zookeeper` or
/// `zookeeper-client`.
fn is_service_link(name: &str, value: &str) -> bool {
    value.starts_with("tcp://")
        || ["_SERVICE_HOST", "_SERVICE_PORT", "_TCP_"].iter().any(|part| name.contains(part))
}

fn is_peer(server: &str) -> bool {
    let ports = server.rsplit(']').next().unwrap_or(server).split(':').skip(1);
    ports.take(2).filter(|port| port.parse::<u16>().is_ok()).count() == 2
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn variables(set: &[(&str, &str)]) -> Variables {
        Variables::new(set.iter().map(|(name, value)| (name.into(), value.into())))
    }

    #[test]
    fn environment_variables_for_other_docker_images_are_rejected_only_if_they_restrict_access() {
        for (name, value, is_refused) in [
            ("ZOO_ENABLE_AUTH", "yes", true),
            ("ZOO_ENABLE_AUTH", "no", false),
            ("ZOO_ENABLE_AUTH_FILE", "/run/secrets/auth", true),
            ("ZOO_TLS_QUORUM_ENABLE", "FALSE", false),
            ("ZOO_CFG_enforce_auth_enabled", "true", true),
            ("ZOO_CFG_snapCount", "1000", false),
            ("ZOO_CFG_EXTRA", "sslQuorum=true", false),
            ("ALLOW_ANONYMOUS_LOGIN", "yes", false),
            ("ALLOW_ANONYMOUS_LOGIN", "no", true),
            ("ZOOKEEPER_ADMIN_ENABLE_SERVER", "false", true),
            ("ZOOKEEPER_AUTH_PROVIDER_SASL", "org.example.Provider", true),
            ("ZOOKEEPER_CLIENT_PORT_ADDRESS", "127.0.0.1", true),
            ("ZOOKEEPER_CLIENT_PORT_ADDRESS", "0.0.0.0", false),
            ("ZOOKEEPER_SECURE_CLIENT_PORT", "2281", true),
            ("ZOOKEEPER_SECURE_CLIENT_PORT", "tcp://10.0.0.1:2281", false),
            ("KAFKA_OPTS", "-Dzookeeper.requireClientAuthScheme=sasl", true),
            ("KAFKA_OPTS", "-Xmx1g -Dzookeeper.4lw.commands.whitelist=*", false),
        ] {
            assert_eq!(check(&variables(&[(name, value)]), true).is_err(), is_refused, "{name}={value}");
        }
    }

    #[test]
    fn kafka_flag_that_is_in_effect_anyway_is_accepted() {
        let off = ("KAFKA_OPTS", "-Dzookeeper.admin.enableServer=false");
        assert!(check(&variables(&[off]), true).is_err());
        assert_eq!(check(&variables(&[off, ("ZOO_ADMINSERVER_ENABLED", "false")]), true), Ok(()));
        assert_eq!(check(&variables(&[off, ("SERVER_JVMFLAGS", off.1)]), false), Ok(()));
        assert_eq!(check(&variables(&[("KAFKA_OPTS", "-Dzookeeper.admin.enableServer=true")]), true), Ok(()));
    }

    #[test]
    fn error_for_confluent_server_list_suggests_equivalent_zoo_servers() {
        let servers = ("ZOOKEEPER_SERVERS", "a:2888:3888;b:2888:3888");
        let text = check(&variables(&[servers, ("ZOOKEEPER_CLIENT_PORT", "22181")]), true).unwrap_err();
        assert!(text.contains("\"server.1=a:2888:3888;22181 server.2=b:2888:3888;22181\""), "{text}");
        assert_eq!(check(&variables(&[servers]), false), Ok(()));
        assert_eq!(check(&variables(&[("ZOOKEEPER_SERVERS", "a:2181;b:2181")]), true), Ok(()));
    }

    #[test]
    fn kubernetes_service_variables_and_supported_variables_cause_no_warning() {
        let all = variables(&[
            ("ZOO_TICK_TIME", "1"),
            ("ZOO_LOG_DIR", "/logs"),
            ("ZOO_SERVICE_HOST", "10.0.0.1"),
            ("ZOOKEEPER_PORT_2181_TCP_PROTO", "tcp"),
            ("ZOOKEEPER_SERVER_ID", "1"),
        ]);
        assert_eq!(ignored(&all), ["ZOOKEEPER_SERVER_ID"]);
    }

    proptest! {
        #[test]
        fn quoted_and_unquoted_environment_variable_values_are_treated_alike(value in "[a-z0-9:;=.\\[\\] é-]{0,40}", quote in "[\"']") {
            for name in ["ZOO_ENABLE_AUTH", "ZOO_SERVERS", "ZOOKEEPER_SERVERS"] {
                let (bare, quoted) = (variables(&[(name, &value)]), variables(&[(name, &format!("{quote}{value}{quote}"))]));
                prop_assert_eq!(bare.get(name), quoted.get(name));
                prop_assert_eq!(check(&bare, true), check(&quoted, true));
            }
        }
    }
}
