//! Replays requests that were recorded from real CloudStack clients, and checks the fields on which they depend.
//!
//! The scripts in `recorded_clients/` have these kinds of lines:
//!
//! - `COMMAND NAME=VALUE...` must succeed, and so must its job. In a value, `+` stands for a space.
//! - `COMMAND NAME=VALUE... => CODE TEXT` must be refused with that code and a message that contains the text.
//! - `  NAME = POINTER` saves the string at a JSON pointer in the last result. Later lines use it as `$NAME`.
//! - `  POINTER is VALUE` checks the last result. The value of a missing field is `absent`.
//!
//! Test tags: slow

use std::collections::BTreeMap;

use serde_json::Value;
use tempfile::TempDir;

use crate::KEY;
use crate::cloud::Cloud;
use crate::networks::{id, split};
use crate::user::{User, text};

struct Replayer {
    user: User,
    variables: BTreeMap<String, String>,
    _cloud: Cloud,
    _data: TempDir,
}

impl Replayer {
    /// Starts a cloud, and sends requests as its root administrator.
    fn admin() -> Self {
        let data = tempfile::tempdir().unwrap();
        let cloud = Cloud::start(data.path());
        let user = User::admin(&cloud);
        let custom = id(&user.send("listDiskOfferings name=custom")["diskoffering"][0]);
        let more = [("custom", custom), ("publickey", KEY.trim().to_owned())];
        let variables = user.tiny_vm().into_iter().chain(more).map(|(name, it)| (name.to_owned(), it));
        Self { variables: variables.collect(), user, _cloud: cloud, _data: data }
    }

    /// Starts a cloud, and sends requests as an unprivileged member of `$project`.
    fn member() -> Self {
        let mut replayer = Self::admin();
        let member = replayer.user.create_account("kate");
        let project = replayer.user.create_project("name=shop");
        replayer.user.send(&format!("addAccountToProject projectid={project} account=kate"));
        replayer.variables.insert("project".into(), project);
        replayer.user = member;
        replayer
    }

    /// Replaces the variables in a comma-separated list.
    fn expand(&self, list: &str) -> String {
        let items = list.split(',').map(|item| match item.strip_prefix('$') {
            Some(name) => self.variables.get(name).unwrap_or_else(|| panic!("{item} is not set")).clone(),
            None => item.replace('+', " "),
        });
        items.collect::<Vec<_>>().join(",")
    }

    fn request(&self, line: &str) -> Value {
        let (request, refusal) = line.split_once(" => ").unwrap_or((line, ""));
        let (command, parameters) = request.split_once(' ').unwrap_or((request, ""));
        let values: Vec<_> =
            split(parameters).into_iter().map(|(name, it)| (name, self.expand(it))).collect();
        let parameters: Vec<_> = values.iter().map(|(name, it)| (*name, it.as_str())).collect();
        let Some((code, reason)) = refusal.split_once(' ') else { return self.user.ok(command, &parameters) };
        let (found, message) = self.user.call(command, &parameters).expect_err(line);
        assert!(found.to_string() == code && message.contains(reason), "{line}: {found} {message}");
        Value::Null
    }

    fn replay(&mut self, script: &str) {
        let (mut request, mut result) = ("", Value::Null);
        for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let Some(step) = line.strip_prefix("  ") else {
                (request, result) = (line, self.request(line));
                continue;
            };
            if let Some((name, pointer)) = step.split_once(" = ") {
                let value =
                    result.pointer(pointer).unwrap_or_else(|| panic!("{request}: no {pointer} in {result}"));
                self.variables.insert(name.to_owned(), text(value).to_owned());
            } else {
                let (pointer, expected) = step.split_once(" is ").unwrap();
                let found = match result.pointer(pointer) {
                    Some(Value::String(value)) => value.clone(),
                    Some(value) => value.to_string(),
                    None => "absent".to_owned(),
                };
                assert_eq!(found, self.expand(expected), "{request}: {pointer} in {result}");
            }
        }
    }
}

/// Also creates the network and the nodes that the Kubernetes clients use.
const CLOUDMONKEY: &str = include_str!("recorded_clients/cloudmonkey.txt");

#[test]
fn terraform_provider_applies_changes_and_destroys_a_project() {
    Replayer::admin().replay(include_str!("recorded_clients/terraform.txt"));
}

#[test]
fn cloudmonkey_deploys_vms_in_a_project() {
    Replayer::member().replay(CLOUDMONKEY);
}

#[test]
fn cloudmonkey_deletes_a_domain_with_its_contents() {
    Replayer::admin().replay(include_str!("recorded_clients/cloudmonkey-admin.txt"));
}

#[test]
fn kubernetes_provider_finds_nodes_and_manages_load_balancers_in_a_project() {
    let mut replayer = Replayer::member();
    replayer.replay(CLOUDMONKEY);
    replayer.replay(include_str!("recorded_clients/kubernetes.txt"));
}

#[test]
fn csi_driver_manages_volumes_and_snapshots_in_a_project() {
    let mut replayer = Replayer::member();
    replayer.replay(CLOUDMONKEY);
    replayer.replay(include_str!("recorded_clients/csi.txt"));
}
