//! Checks that a change neither names nor writes a resource that its caller may not use.

use std::collections::BTreeSet;

use corral_model::{NetworkId, Role, Transaction, Write};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{HOME, OWNERS, Owner, VISITORS, Visitor, assert_none, has_account, moved_home, run, staged};
use crate::auth::caller::Caller;
use crate::command::{Action, Command, Kind};
use crate::dispatch::all_commands;
use crate::fuzz::{ID, caller};
use crate::widening::{Cloud, Pairs, Script, extended, has, read_script};

/// The commands that succeed for nobody, because there is exactly one zone.
const ALWAYS_FAILING: [&str; 2] = ["createZone", "deleteZone"];

/// The commands with which a domain administrator writes records that belong to a domain, and to no account.
const FOR_DOMAINS: [&str; 5] =
    ["createDomain", "createProject", "deleteDomain", "updateDomain", "updateResourceLimit"];

/// Returns the script's requests, and more of them for each parameter that can name a resource.
fn requests(script: &Script, command: &'static Command) -> Vec<(Cloud, Pairs)> {
    let mut all = script.requests.get(command.name).cloned().unwrap_or_default();
    let written = all.len();
    if written > 0 && command.role < Role::Admin {
        for parameter in command.all_parameters() {
            let can_name = matches!(parameter.kind, Kind::Id | Kind::List) || parameter.name == "account";
            if can_name && !all[..written].iter().any(|(_, pairs)| has(pairs, parameter)) {
                all.extend(extended(script, command, parameter));
            }
        }
    }
    all
}

fn changing_commands() -> impl Iterator<Item = &'static Command> {
    all_commands().filter(|it| matches!(it.action, Action::Change(_)) && !ALWAYS_FAILING.contains(&it.name))
}

/// Returns the parameters that name an account, or a resource that not every account may use.
fn private<'a>(cloud: &Cloud, pairs: &'a Pairs) -> Vec<&'a (String, String)> {
    let is_public = |name: &str, id: Uuid| match name {
        "zoneid" | "zoneids" | "ostypeid" | "domainid" | "parentdomainid" => true,
        "templateid" => cloud.world.templates.get(&id.into()).is_some_and(|it| it.public),
        _ => name.ends_with("offeringid") || NetworkId::default_of(ID.into()) == id.into(),
    };
    let is_private = |(name, value): &&(String, String)| {
        name == "account" || value.parse().is_ok_and(|id| !is_public(name, id))
    };
    pairs.iter().filter(is_private).collect()
}

/// Returns the path of a record that a transaction changes, and that is not the caller's.
fn foreign_write<'a>(cloud: &Cloud, caller: Caller, transaction: &'a Transaction) -> Option<&'a str> {
    let is_foreign = |record: &Value| record.is_object() && record["account"] != json!(caller.account);
    let found = transaction.writes.iter().find(|write| {
        let old = cloud.records.get(write.path()).unwrap_or(&Value::Null);
        let new = match write {
            Write::Create { data, .. } | Write::Set { data, .. } => {
                serde_json::from_slice(data).unwrap_or_default()
            }
            Write::Delete { .. } => Value::Null,
            Write::Check { .. } => return false,
        };
        *old != new && (is_foreign(old) || is_foreign(&new))
    });
    found.map(Write::path)
}

/// Returns whether a request is about a project or a domain, which belong to no root administrator.
fn is_about_project_or_domain(cloud: &Cloud, pairs: &Pairs) -> bool {
    let names_one = |id: Uuid| {
        cloud.world.is_project(id.into()) || id != HOME && cloud.world.domains.contains_key(&id.into())
    };
    pairs.iter().any(|(_, value)| value.parse().is_ok_and(names_one))
}

/// Returns what is wrong with the outcome of a visitor's request.
fn fault(
    cloud: &Cloud,
    (visitor, owner): (Visitor, Owner),
    command: &'static Command,
    pairs: &Pairs,
) -> Option<String> {
    let (caller, is_entitled) = (visitor.caller(), visitor.may_reach(owner));
    let transaction = match run(cloud, caller, command, pairs) {
        Ok((transaction, _)) => transaction,
        Err(error) => {
            let is_kept_out = ["belongs to another account, which", "not a member of the project"]
                .iter()
                .any(|reason| error.text.contains(reason));
            return (is_entitled && is_kept_out).then(|| format!("is refused: {}", error.text));
        }
    };
    let manages_home = visitor.may_reach(Owner::Account);
    if visitor == Visitor::ReadOnlyAdmin {
        Some("succeeds".into())
    } else if is_entitled || manages_home && is_about_project_or_domain(cloud, pairs) {
        None
    } else if let Some((name, _)) = private(cloud, pairs).first() {
        Some(format!("accepts the foreign {name}"))
    } else if caller.role == Role::DomainAdmin && FOR_DOMAINS.contains(&command.name) {
        let names_domain = pairs.iter().any(|(name, _)| name.ends_with("domainid"));
        (names_domain && !manages_home).then(|| "accepts the foreign domain".into())
    } else {
        foreign_write(cloud, caller, &transaction).map(|path| format!("writes {path}"))
    }
}

#[test]
fn change_reaches_only_the_owners_that_its_caller_manages() {
    let (script, mut failures) = (read_script(), BTreeSet::new());
    for command in changing_commands() {
        let requests = requests(&script, command);
        if requests.is_empty() {
            failures.insert(format!("{} has no request in requests.txt", command.name));
        }
        // The owner makes no difference if only root administrators get as far as the handler.
        let owners = if command.role == Role::Admin { &OWNERS[..1] } else { &OWNERS[..] };
        for ((original, pairs), &owner) in
            requests.iter().flat_map(|it| owners.iter().map(move |owner| (it, owner)))
        {
            let (cloud, pairs) = (staged(original, owner), moved_home(pairs));
            for visitor in VISITORS {
                let fault = fault(&cloud, (visitor, owner), command, &pairs);
                failures
                    .extend(fault.map(|it| format!("{} {it}: {visitor:?} against {owner:?}", command.name)));
            }
        }
    }
    assert_none(&failures);
}

/// A command that names several resources must check each of them, and not only the first.
#[test]
fn change_of_own_resources_cannot_name_a_foreign_one() {
    let (script, mut failures, mut tried) = (read_script(), BTreeSet::new(), BTreeSet::new());
    let owner = Caller { domain: HOME.into(), ..caller(Role::User) };
    for command in changing_commands().filter(|it| it.is_open_to(owner)) {
        for (original, pairs) in requests(&script, command) {
            let pairs = moved_home(&pairs);
            let named = private(&original, &pairs);
            if named.len() < 2 {
                continue;
            }
            let whole = staged(&original, Owner::Account);
            if run(&whole, owner, command, &pairs).is_err() {
                continue;
            }
            let is_candidate = |path: &str, record: &Value| {
                record["account"] == json!(ID)
                    && record["public"] != true
                    && named.iter().any(|(_, id)| path.ends_with(id.as_str()))
                    && has_account(path, record)
            };
            for (path, _) in original.records.iter().filter(|(path, record)| is_candidate(path, record)) {
                let mut cloud = whole.clone();
                // Many records of the script share one ID. The request names this one if it is missed.
                cloud.world.apply_znode(path, None).unwrap();
                let missed = run(&cloud, owner, command, &pairs).err().and_then(|error| {
                    named
                        .iter()
                        .find(|(name, _)| error.text.starts_with(&format!("Invalid parameter {name} ")))
                });
                if let Some((name, _)) = missed {
                    // The rules and the addresses of a network have its owner.
                    let is_part = |other: &str, record: &Value| {
                        other.starts_with(path.as_str())
                            || path.contains("/nets/")
                                && record["network"].as_str().is_some_and(|id| path.ends_with(id))
                    };
                    for (path, record) in
                        original.records.iter().filter(|(path, it)| is_part(path, it) && it.is_object())
                    {
                        let mut given_away = record.clone();
                        given_away["account"] = json!(Visitor::Neighbour.id());
                        cloud.put(path, given_away).unwrap();
                    }
                    tried.insert(format!("{}.{name}", command.name));
                    if run(&cloud, owner, command, &pairs).is_ok() {
                        failures.insert(format!("{} accepts the foreign {name} {path}", command.name));
                    }
                }
            }
        }
    }
    for subject in ["attachVolume.id", "attachVolume.virtualmachineid", "addNicToVirtualMachine.networkid"] {
        if !tried.contains(subject) {
            failures.insert(format!("{subject} should have been tried"));
        }
    }
    assert_none(&failures);
}
