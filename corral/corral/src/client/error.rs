//! Builds the command line's message from the fields of an API error. `corral api` prints the API's own text instead.

use corral_daemon::Failure;
use corral_responses::{ErrorDetails, ErrorKind};
use zabra_cli::escape::one_field;

/// The API's error code for a command that is unknown, or that the caller's role does not allow.
const COMMAND_UNAVAILABLE: u16 = 432;

/// Values of `corralparameter` and `corralhint`, separated by spaces, and their names in the command line.
const NAMES: &[(&str, &str)] = &[
    ("addHost", "`corral cluster assign`"),
    ("addIpToNic", "`corral net add-ip`"),
    ("allow.user.create.projects=true", "`corral set allow.user.create.projects true`"),
    ("assignVirtualMachineToBackupOffering", "--repo"),
    ("authorizeSecurityGroupEgress", "`corral sg allow --out`"),
    ("boottext corralboottext", "--text"),
    ("bypassvlanoverlapcheck=true", "--allow-overlap"),
    ("capacitybytes", "--capacity"),
    ("checksum", "--checksum"),
    ("cidr gateway,netmask", "--range"),
    ("cleanup=true", "--delete-resources"),
    ("configureOutOfBandManagement", "`corral host power setup`"),
    ("corralaccesskey corralsecretkey corralaccesskey,corralsecretkey", "--key-file"),
    ("corralcacert", "--ca-file"),
    ("corraldefaultnetwork=true", "--net guests"),
    ("corralloginuser", "--user"),
    ("corralname name", "the name"),
    ("corralnosecuritygroups=true", "--no-sg"),
    ("corralpassword", "--password-file"),
    ("corralreadonly=false", "`corral backup repo update --read-only false`"),
    ("corralregion", "--region"),
    ("cpunumber", "--cpus"),
    ("cpuspeed", "--mhz"),
    ("createGuestNetworkIpv6Prefix", "`corral ip prefix add`"),
    ("createVlanIpRange", "`corral ip range`"),
    ("createVMFromBackup", "--as"),
    ("destcidrlist", "--to"),
    ("disableStaticNat", "`corral ip nat ADDRESS --off`"),
    ("disksize serviceofferingid", "--size"),
    ("displaytext", "--description"),
    ("email", "--email"),
    ("enableOutOfBandManagementForHost", "`corral host power enable`"),
    ("firstname", "--first-name"),
    ("forced=true", "--force"),
    ("gateway ip6gateway", "--router"),
    ("hosttags", "--host-tags"),
    ("internetprotocol=DualStack", "`corral net create --ipv6`"),
    ("address ip ipaddress startip", "the address"),
    ("ip6cidr,ip6gateway", "`corral ip prefix add --subnet RANGE --router ADDRESS`"),
    ("lastname", "--last-name"),
    ("listBackups", "`corral backup show`"),
    ("listCatalogImages", "`corral image catalog`"),
    ("listConfigurations", "`corral set`"),
    ("listProjectAccounts", "`corral project member ls`"),
    ("listRestoreFindings", "`corral findings`"),
    ("maxbackups maxsnaps", "--keep"),
    ("maxbackups=0", "--keep all"),
    ("memory", "--memory"),
    ("migrateVirtualMachineWithVolume", "`corral move --with-disks`"),
    ("network.overlay=true", "`corral set network.overlay true`"),
    ("networkid", "--net"),
    ("networkrate", "--network-rate"),
    ("pingpath", "--check"),
    ("port", "--port"),
    ("privateport privateport,privateendport", "--to-port"),
    ("publicport startport endport", "the port"),
    ("queryAsyncJobResult", "`corral events`"),
    ("replace=true", "--replace"),
    ("rootdisksize", "--disk"),
    ("secret", "the secret in --secret-file"),
    ("startdate", "--since"),
    ("storageid", "--pool"),
    ("storagetype=local", "--local"),
    ("timezone", "--timezone"),
    ("updateProject", "`corral project member update`"),
    (
        "url=rbd://USER:KEY@MONITOR[,MONITOR...][:PORT]/POOL",
        "rbd://USER@MONITOR1,MONITOR2/POOL and --key-file",
    ),
    ("userdata", "--user-data"),
];

fn own_name(api: &str) -> &str {
    NAMES.iter().find(|(keys, _)| keys.split(' ').any(|key| key == api)).map_or(api, |(_, own)| own)
}

/// Returns the error in the API's words.
pub(super) fn verbatim(code: u16, text: &str) -> Failure {
    let advice = ". Some commands need an administrator's API keys, and a read-only account can only list";
    Failure::Refused(one_field(text) + if code == COMMAND_UNAVAILABLE { advice } else { "" })
}

/// Returns the error with the command line's options and commands. A busy server gives [`Failure::Interrupted`].
pub(super) fn explain(code: u16, text: &str, details: &ErrorDetails) -> Failure {
    let (parameter, problem) = (details.corralparameter.as_deref(), details.corralproblem.as_deref());
    let unknown = parameter.filter(|_| details.corralkind == Some(ErrorKind::UnknownParameter));
    let mut message = match (unknown, parameter.zip(problem)) {
        _ if code == COMMAND_UNAVAILABLE => {
            "this command is not available to you, or the server runs an earlier release".into()
        }
        (Some(name), _) => {
            format!("the server runs an earlier release, which does not support {name}; upgrade it")
        }
        (_, Some((name, problem))) if details.corralkind == Some(ErrorKind::Invalid) => {
            format!("{} {problem}", own_name(name))
        }
        _ => problem.unwrap_or(text).to_owned(),
    };
    message.extend(details.corralhint.iter().flat_map(|hint| [" with ", own_name(hint)]));
    match details.corralkind {
        Some(ErrorKind::Busy) => Failure::Interrupted(one_field(&message)),
        _ => verbatim(code, &message),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use serde_json::{Value, json};

    use super::*;
    use crate::cli::Cli;

    fn has_option(command: &clap::Command, name: &str) -> bool {
        command.get_arguments().any(|it| it.get_long() == Some(name))
            || command.get_subcommands().any(|it| has_option(it, name))
    }

    #[test]
    fn table_names_only_commands_and_options_that_exist() {
        let root = Cli::command();
        for (_, own) in NAMES {
            let mut command = &root;
            let line = own.strip_prefix("`corral ").unwrap_or_default().trim_end_matches('`');
            for word in line.split(' ').take_while(|word| word.starts_with(char::is_lowercase)) {
                if command.has_subcommands() {
                    command = command.find_subcommand(word).unwrap_or_else(|| panic!("{word} in {own}"));
                }
            }
            for option in own.split([' ', '`']).filter_map(|word| word.strip_prefix("--")) {
                assert!(has_option(command, option), "--{option} in {own}");
            }
        }
    }

    fn explained(text: &str, details: Value) -> Failure {
        explain(431, text, &serde_json::from_value(details).unwrap())
    }

    #[test]
    fn message_is_built_from_the_fields() {
        let invalid =
            json!({ "corralkind": "invalid", "corralparameter": "maxsnaps", "corralproblem": "is 0" });
        assert_eq!(explained("unused", invalid).to_string(), "--keep is 0");
        let hinted = |hint| explained("unused", json!({ "corralproblem": "remove it", "corralhint": hint }));
        assert_eq!(hinted("forced=true").to_string(), "remove it with --force");
        assert_eq!(hinted("laterCommand").to_string(), "remove it with laterCommand");
        let unknown = json!({ "corralkind": "unknown_parameter", "corralparameter": "corralx" });
        assert!(explained("unused", unknown).to_string().contains("does not support corralx;"));
        assert!(matches!(explained("wait", json!({ "corralkind": "busy" })), Failure::Interrupted(_)));
    }

    #[test]
    fn error_without_fields_is_printed_unchanged() {
        let text = "maxsnaps must be from 1 to 8; pass forced=true";
        assert_eq!(explained(text, json!({})).to_string(), text);
    }
}
