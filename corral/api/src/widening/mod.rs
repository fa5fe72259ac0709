//! Tests that a mistake in a request never widens its change.
//!
//! The test misspells, empties, repeats and drops each parameter of each changing command, and compares the planned
//! transaction with that of the correct request. `requests.txt` has the correct requests, and explains its format.

mod access;
mod effect;
mod empty;
mod growth;
mod limits;
mod multi_step;
mod races;
mod trust;

use std::collections::{BTreeMap, BTreeSet};

use corral_model::{DomainId, Role, Transaction, World, Write};
use serde_json::Value;

use self::effect::{Records, effect};
use crate::command::{Action, Command, Empty, Fixed, Kind, Parameter, parse};
use crate::context::request::Request;
use crate::dispatch::all_commands;
use crate::error::ApiError;
use crate::fuzz::{ID, VOLUME, caller, initial_records};
use crate::parameters::Parameters;

/// A certificate with its chain and its key.
const PEM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/tls/tests/fixtures/stores/plain.pem");

type Pairs = Vec<(String, String)>;

/// A cluster state, with its records also as JSON.
#[derive(Clone, Default)]
struct Cloud {
    world: World,
    records: Records,
}

impl Cloud {
    fn put(&mut self, path: &str, record: Value) -> Result<(), String> {
        let data = record.to_string();
        self.records.insert(path.into(), record);
        self.world.apply_znode(path, Some((data.as_bytes(), 0))).map(drop).map_err(|it| format!("{it:?}"))
    }

    fn commit(&mut self, transaction: &Transaction) {
        for write in &transaction.writes {
            match write {
                Write::Create { path, data } | Write::Set { path, data, .. } => {
                    self.world.apply_znode(path, Some((&data[..], 0))).unwrap();
                    self.records.insert(path.clone(), serde_json::from_slice(data).unwrap_or_default());
                }
                Write::Delete { path, .. } => {
                    self.world.apply_znode(path, None).unwrap();
                    self.records.remove(path);
                }
                Write::Check { .. } => {}
            }
        }
    }

    fn plan(&self, command: &'static Command, pairs: &Pairs) -> Result<Transaction, String> {
        let Action::Change(plan) = command.action else { return Err("the command has no plan".into()) };
        self.as_admin(command, pairs, plan).map(|change| change.transaction).map_err(|error| error.text)
    }

    /// Parses a root administrator's request, and passes it to `handler`.
    fn as_admin<T>(
        &self,
        command: &'static Command,
        pairs: &Pairs,
        handler: impl FnOnce(&Request<'_>) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let (world, caller, sealer) = (&self.world, caller(Role::Admin), &corral_store::Sealer::new("key"));
        let parameters = &parse(command, &Parameters::new(pairs), world, caller)?.unwrap();
        handler(&Request {
            host: None,
            is_stale: false,
            sealer,
            world,
            caller,
            parameters,
            label: command.label(),
        })
    }
}

/// The contents of `requests.txt`.
#[derive(Default)]
struct Script {
    /// The correct requests of each command, with the state in which each succeeds.
    requests: BTreeMap<&'static str, Vec<(Cloud, Pairs)>>,
    /// Groups of parameters to add to a request.
    additions: Vec<Pairs>,
    /// Pairs of a keyword and a command or `COMMAND.PARAMETER`.
    exceptions: BTreeSet<(String, String)>,
    failures: Vec<String>,
}

fn pairs(words: &str) -> Pairs {
    form_urlencoded::parse(words.replace(' ', "&").as_bytes()).into_owned().collect()
}

/// Returns the ID of the first record that a transaction creates.
fn created_id(transaction: &Transaction) -> Option<String> {
    transaction.writes.iter().find_map(|write| match write {
        Write::Create { path, data } if data.starts_with(b"{") => {
            path.rsplit(['/', '.']).find(|part| part.parse::<uuid::Uuid>().is_ok()).map(Into::into)
        }
        _ => None,
    })
}

fn read_script() -> Script {
    let (mut script, mut cloud) = (Script::default(), Cloud::default());
    for (path, record) in initial_records() {
        cloud.put(&path, record).unwrap();
    }
    let mut names = BTreeMap::from([
        ("{id}".to_owned(), ID.to_string()),
        ("{volume}".to_owned(), VOLUME.to_string()),
        ("{rootvolume}".to_owned(), corral_model::VolumeId::root_of(ID.into()).root_api_id().to_string()),
        ("{guests}".to_owned(), corral_model::NetworkId::default_of(ID.into()).to_string()),
        ("{pem}".to_owned(), form_urlencoded::byte_serialize(&std::fs::read(PEM).unwrap()).collect()),
        ("{root}".to_owned(), DomainId::ROOT.to_string()),
    ]);
    let text = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/src/widening/requests.txt"));
    for written in text.unwrap().lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let line = names.iter().fold(written.to_owned(), |line, (name, id)| line.replace(name, id));
        let (name, line) = line.split_once(" := ").map_or((None, &*line), |(name, rest)| (Some(name), rest));
        let (first, rest) = line.split_once(' ').unwrap_or((line, ""));
        let mut outcome = Ok(());
        match (first, all_commands().find(|command| command.name == first)) {
            (_, Some(command)) => match cloud.plan(command, &pairs(rest)) {
                Ok(transaction) => {
                    script.requests.entry(command.name).or_default().push((cloud.clone(), pairs(rest)));
                    if let Some(name) = name {
                        names.extend(created_id(&transaction).map(|id| (format!("{{{name}}}"), id)));
                        cloud.commit(&transaction);
                    }
                }
                Err(error) => outcome = Err(error),
            },
            ("id", _) => names.extend(name.map(|name| (format!("{{{name}}}"), rest.to_owned()))),
            ("record", _) => {
                let (path, fields) = rest.split_once(' ').unwrap();
                let mut record = cloud.records.get(path).cloned().unwrap_or_default();
                match serde_json::from_str(fields).unwrap() {
                    Value::Object(fields) => {
                        fields.into_iter().for_each(|(field, value)| record[field] = value)
                    }
                    other => record = other,
                }
                outcome = cloud.put(path, record);
            }
            ("with", _) => script.additions.push(pairs(rest)),
            ("fails" | "clears" | "replaces", _) => {
                script.exceptions.extend(rest.split(' ').map(|it| (first.to_owned(), it.to_owned())));
            }
            _ => outcome = Err("unknown command".into()),
        }
        script.failures.extend(outcome.err().map(|error| format!("{written}: {error}")));
    }
    script
}

fn base_name(sent: &str) -> &str {
    sent.split_once('[').map_or(sent, |(name, _)| name)
}

fn declared(command: &Command, sent: &str) -> Option<&'static Parameter> {
    command.all_parameters().find(|parameter| parameter.name == base_name(sent))
}

fn has(pairs: &Pairs, parameter: &Parameter) -> bool {
    pairs.iter().any(|(sent, _)| base_name(sent) == parameter.name)
}

/// Returns values that a parameter accepts if its handler asks for nothing in particular.
fn plain_values(command: &Command, parameter: &Parameter) -> Vec<Pairs> {
    let fixed = command.restrictions.iter().find_map(|restriction| match restriction {
        Fixed(names, value) if names.contains(&parameter.name) => Some(*value),
        _ => None,
    });
    let (id, name) = (ID.to_string(), parameter.name);
    let values = match (fixed, parameter.kind) {
        (Some(value), _) => vec![value],
        (_, Kind::Map) => return vec![pairs(&format!("{name}[0].key=k {name}[0].value=v"))],
        (_, Kind::Flag) => vec!["true", "false"],
        (_, Kind::Short | Kind::Integer | Kind::Long) => vec!["2"],
        (_, Kind::Id | Kind::List) => vec![id.as_str()],
        _ => vec!["plain"],
    };
    values.into_iter().map(|value| vec![(name.to_owned(), value.to_owned())]).collect()
}

/// Returns correct requests with `parameter`, which extend those of the script.
fn extended(script: &Script, command: &'static Command, parameter: &Parameter) -> Vec<(Cloud, Pairs)> {
    let mut additions: Vec<_> = script.additions.iter().filter(|it| has(it, parameter)).cloned().collect();
    if additions.is_empty() {
        additions = plain_values(command, parameter);
    }
    let mut found = Vec::new();
    for addition in additions {
        found.extend(script.requests[command.name].iter().find_map(|(cloud, correct)| {
            let kept = correct.iter().filter(|(name, _)| addition.iter().all(|(other, _)| other != name));
            let pairs = kept.chain(&addition).cloned().collect();
            cloud.plan(command, &pairs).is_ok().then(|| (cloud.clone(), pairs))
        }));
    }
    found
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    Misspelt,
    Emptied,
    Repeated,
    Dropped,
}

/// Returns the requests that have one mistake in the parameter at `index`.
fn mistakes(command: &Command, correct: &Pairs, index: usize) -> Vec<(Mistake, Pairs)> {
    let (name, value) = &correct[index];
    let replaced = |with: &[(&str, &str)]| {
        let with: Pairs = with.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        [&correct[..index], &with[..], &correct[index + 1..]].concat()
    };
    let mut all = vec![(Mistake::Dropped, replaced(&[]))];
    all.extend(["", " ", ","].map(|empty| (Mistake::Emptied, replaced(&[(name, empty)]))));
    all.push((Mistake::Repeated, replaced(&[(name, value), (name, "")])));
    let (longer, indexed) = (format!("{name}s"), format!("{name}[0]"));
    for wrong in [&name[1..], &name[..name.len() - 1], &longer, &indexed] {
        // `keypairs` is not a misspelling of `keypair`.
        if declared(command, wrong).is_none_or(|it| it.name == base_name(name)) {
            all.push((Mistake::Misspelt, replaced(&[(wrong, value)])));
        }
    }
    match declared(command, name).map(|it| it.kind) {
        Some(Kind::Flag) => all.push((Mistake::Misspelt, replaced(&[(name, "yes")]))),
        Some(Kind::Map) => all.push((Mistake::Misspelt, replaced(&[(base_name(name), value)]))),
        _ => {}
    }
    all
}

/// Returns the mistakes that widen a correct request, each with an example of what it adds.
fn widenings(
    command: &'static Command,
    cloud: &Cloud,
    correct: &Pairs,
) -> Vec<(&'static Parameter, Mistake, String)> {
    let effect_of = |pairs: &Pairs| cloud.plan(command, pairs).map(|it| effect(&cloud.records, &it));
    let (intended, mut found) = (effect_of(correct).unwrap(), Vec::new());
    for (index, (name, _)) in correct.iter().enumerate() {
        let Some(parameter) = declared(command, name) else { continue };
        for (mistake, pairs) in mistakes(command, correct, index) {
            let actual = effect_of(&pairs).unwrap_or_default();
            found.extend(actual.difference(&intended).next().map(|it| (parameter, mistake, it.clone())));
        }
    }
    found
}

#[test]
fn mistake_in_a_parameter_never_widens_a_change() {
    let script = read_script();
    let mut failures: BTreeSet<_> = script.failures.iter().cloned().collect();
    let (mut unused, mut measured) = (script.exceptions.clone(), BTreeSet::new());
    let mut is_excepted = |keyword: &str, subject: &str| {
        let exception = (keyword.to_owned(), subject.to_owned());
        unused.remove(&exception);
        script.exceptions.contains(&exception)
    };
    for command in all_commands().filter(|command| matches!(command.action, Action::Change(_))) {
        let Some(mut requests) = script.requests.get(command.name).cloned() else {
            if !is_excepted("fails", command.name) {
                failures.insert(format!("{} has no correct request", command.name));
            }
            continue;
        };
        for parameter in command.all_parameters() {
            if !script.requests[command.name].iter().any(|(_, pairs)| has(pairs, parameter)) {
                let subject = format!("{}.{}", command.name, parameter.name);
                let more = extended(&script, command, parameter);
                if more.is_empty() && !is_excepted("fails", &subject) {
                    failures.insert(format!("{subject} is in no correct request"));
                }
                requests.extend(more);
            }
        }
        let found = requests.iter().flat_map(|(cloud, correct)| widenings(command, cloud, correct));
        for (parameter, mistake, addition) in found {
            let subject = format!("{}.{}", command.name, parameter.name);
            let is_allowed = match mistake {
                Mistake::Dropped => parameter.is_narrowing || is_excepted("replaces", &subject),
                Mistake::Emptied => is_excepted("clears", &subject) || is_excepted("replaces", &subject),
                Mistake::Repeated | Mistake::Misspelt => is_excepted("replaces", &subject),
            };
            if !is_allowed {
                failures.insert(format!("{subject}, if {mistake:?}: {addition}"));
            }
            measured.insert(subject);
        }
    }
    failures.extend(unused.iter().map(|(keyword, subject)| format!("`{keyword} {subject}` is not needed")));
    // The measure must notice each kind of widening, or the test would pass without checking anything.
    for subject in [
        "archiveAlerts.type",
        "authorizeSecurityGroupIngress.startport",
        "createEgressFirewallRule.destcidrlist",
        "createFirewallRule.cidrlist",
        "createPortForwardingRule.openfirewall",
        "createSSHKeyPair.projectid",
        "deleteTags.tags",
        "deployVirtualMachine.networkids",
        "deployVirtualMachine.securitygroupids",
        "updateConfiguration.accountid",
        "updateResourceLimit.max",
    ] {
        if !measured.contains(subject) {
            failures.insert(format!("omitting {subject} should count as wider"));
        }
    }
    assert!(failures.is_empty(), "see widening/requests.txt:\n{}", Vec::from_iter(failures).join("\n"));
}

/// This also covers the commands that cannot run in memory, such as `createAccount`.
#[test]
fn check_refuses_misspelt_parameters() {
    // The caller has a project in this state.
    let world = &read_script().requests["deleteProject"][0].0.world.clone();
    for command in all_commands().filter(|command| !command.is_reading) {
        let value = |parameter: &Parameter| plain_values(command, parameter).swap_remove(0).swap_remove(0);
        let passes =
            |pairs: &Pairs| parse(command, &Parameters::new(pairs), world, caller(Role::Admin)).is_ok();
        // The handlers check the fields of maps.
        for parameter in command.all_parameters().filter(|it| it.kind != Kind::Map) {
            let required = command.all_parameters().filter(|it| it.is_required && it.name != parameter.name);
            let (correct, index): (Pairs, _) =
                ([parameter].into_iter().chain(required).map(value).collect(), 0);
            assert!(passes(&correct), "{} {correct:?}", command.name);
            for (mistake, pairs) in mistakes(command, &correct, index) {
                let must_fail = match mistake {
                    // The handler finds that a required parameter with an index is missing.
                    Mistake::Misspelt if pairs[index].0.ends_with(']') => parameter.is_narrowing,
                    Mistake::Misspelt if pairs[index].0 == parameter.name => parameter.is_protecting,
                    Mistake::Misspelt => parameter.is_narrowing || parameter.is_required,
                    Mistake::Emptied => {
                        command.if_empty(parameter) == Empty::Refused && pairs[index].1.is_empty()
                    }
                    Mistake::Repeated => parameter.is_narrowing || parameter.kind == Kind::Flag,
                    Mistake::Dropped => parameter.is_required,
                };
                assert!(!must_fail || !passes(&pairs), "{} accepts {pairs:?}", command.name);
            }
        }
    }
}
