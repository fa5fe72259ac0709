//! Tests the empty values and the names in every command against its declaration.

use corral_model::{Role, World};

use super::{Pairs, pairs, plain_values, read_script};
use crate::command::{Command, Empty, Kind, Parameter, parse};
use crate::dispatch::all_commands;
use crate::fuzz::caller;
use crate::parameters::Parameters;

/// Parses a request with the command's required parameters, in which `sent` stands for `parameter`.
fn parsed(
    command: &'static Command,
    parameter: &Parameter,
    sent: &[(&str, &str)],
) -> Result<Option<Parameters>, String> {
    let required = command.all_parameters().filter(|it| it.is_required && it.name != parameter.name);
    let mut all: Pairs = required.flat_map(|it| plain_values(command, it).swap_remove(0)).collect();
    all.extend(sent.iter().map(|(name, value)| ((*name).into(), (*value).into())));
    parse(command, &Parameters::new(&all), &World::default(), caller(Role::Admin)).map_err(|error| error.text)
}

fn all_parameters() -> impl Iterator<Item = (&'static Command, &'static Parameter)> {
    all_commands().flat_map(|command| command.all_parameters().map(move |parameter| (command, parameter)))
}

#[test]
fn empty_value_of_every_parameter_has_its_declared_effect() {
    for (command, parameter) in all_parameters() {
        let (name, rule) = (parameter.name, command.if_empty(parameter));
        let mut keys = vec![(name.to_owned(), None)];
        if parameter.kind == Kind::Map {
            keys.extend(["key", "ip", "account"].map(|field| (format!("{name}[0].{field}"), Some(field))));
        }
        for (key, field) in keys {
            let outcome = parsed(command, parameter, &[(&key, "")]);
            let is_omitted = |it: &Parameters| !it.has(name) && !it.is_set(name);
            let is_as_declared = match (rule, &outcome) {
                (Empty::Omitted(_), Ok(Some(it))) => is_omitted(it),
                (Empty::FieldsOmitted(fields, _), _) if field.is_some_and(|it| fields.contains(&it)) => {
                    matches!(&outcome, Ok(Some(it)) if is_omitted(it))
                }
                (Empty::MatchesNothing(_), Ok(None)) => command.is_reading,
                (Empty::Clears(_) | Empty::MatchesNothing(_), Ok(Some(it))) => {
                    !command.is_reading
                        && it.has(name)
                        && it.text(name) == Ok(None)
                        && it.list(name).is_empty()
                }
                (Empty::Refused | Empty::FieldsOmitted(..), Err(text)) => {
                    text.contains(&format!("{key} is empty")) || text.contains(&format!("{name} is missing"))
                }
                _ => false,
            };
            assert!(is_as_declared, "{} {key}= is {rule:?}, but gives {outcome:?}", command.name);
        }
    }
}

/// The test in the parent module measures the changes.
#[test]
fn empty_filter_never_selects_more_rows() {
    for (command, parameter) in all_parameters().filter(|(command, _)| command.is_reading) {
        let is_ignored = matches!(parsed(command, parameter, &[(parameter.name, "")]), Ok(Some(_)));
        let is_harmless = ["keyword", "zoneid"].contains(&parameter.name);
        assert!(!is_ignored || is_harmless, "{} ignores an empty {}", command.name, parameter.name);
    }
}

#[test]
fn blank_value_is_refused_or_taken_literally() {
    for (command, parameter) in all_parameters() {
        let lists: &[&str] = if parameter.kind == Kind::List { &["a,", ",a", "a, ,b"] } else { &[] };
        for &value in [" ", ",", " ,\t"].iter().chain(lists) {
            let outcome = parsed(command, parameter, &[(parameter.name, value)]);
            let is_literal = matches!(&outcome, Ok(Some(it)) if it.text(parameter.name) == Ok(Some(value)));
            let is_safe = outcome.is_err() || is_literal && parameter.kind == Kind::Text;
            assert!(is_safe, "{} {}={value:?} gives {outcome:?}", command.name, parameter.name);
        }
    }
}

#[test]
fn handler_gets_no_undeclared_parameter() {
    let command = all_commands().find(|it| it.name == "stopVirtualMachine").unwrap();
    let sent = [("id", "a"), ("requestid", "b"), ("zoneid", "")];
    let parameters = parsed(command, &command.parameters[0], &sent).unwrap().unwrap();
    assert_eq!(parameters.iter().collect::<Vec<_>>(), [("id", "a")]);
    let read = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| parameters.has("requestid")));
    assert_eq!(read.is_err(), cfg!(debug_assertions));
}

#[test]
fn new_name_with_a_space_at_an_end_is_refused() {
    let mut checked = Vec::new();
    for (command, parameter) in all_parameters().filter(|(command, it)| command.takes_new_name(it)) {
        let passes = |name| parsed(command, parameter, &[(parameter.name, name)]).is_ok();
        let passed =
            ["a b", "a ", " a", "   ", "a\n", "\u{a0}a", "\u{200b}"].into_iter().filter(|it| passes(it));
        assert_eq!(passed.collect::<Vec<_>>(), ["a b"], "{} {}", command.name, parameter.name);
        checked.push((command.name, parameter.name));
    }
    for expected in [("createUser", "username"), ("createAccount", "account"), ("createNetwork", "name")] {
        assert!(checked.contains(&expected), "{expected:?}");
    }
}

#[test]
fn stored_name_with_spaces_stays_usable() {
    let script = read_script();
    for (name, old, new, words) in [
        ("deleteSSHKeyPair", "a", " ", "name=+"),
        ("deleteAffinityGroup", "a", "a ", "name=a+"),
        ("deleteSecurityGroup", "web", " web", "name=+web"),
        ("updateNetwork", "b", "b ", "name=b+ displaytext=c"),
        ("addUserToProject", "bob", "bob ", "username=bob+"),
        ("enableAccount", "ada", " ", "account=+"),
    ] {
        let (mut cloud, correct) = script.requests[name].last().unwrap().clone();
        for (path, mut record) in cloud.records.clone().into_iter().filter(|(_, it)| it["name"] == old) {
            record["name"] = new.into();
            cloud.put(&path, record).unwrap();
        }
        let changed = pairs(words);
        let kept = correct.into_iter().filter(|(name, _)| *name != changed[0].0);
        let command = all_commands().find(|it| it.name == name).unwrap();
        let planned = cloud.plan(command, &kept.chain(changed.clone()).collect());
        assert_eq!(planned.err(), None, "{name}");
    }
}
