//! Checks that a caller's answers do not depend on resources that the caller may not see, and that every list has pages.

use std::collections::{BTreeMap, BTreeSet};

use corral_model::{DomainId, NetworkSpec, Resource as _, path};
use serde_json::{Value, json};

use super::{HOME, OWNERS, Owner, PROJECT, VISITORS, Visitor, assert_none, has_account, run, staged};
use crate::auth::caller::Caller;
use crate::command::{Action, Command, Kind};
use crate::dispatch::all_commands;
use crate::fuzz::ID;
use crate::output::answer::Answer;
use crate::widening::{Cloud, Pairs, pairs, read_script};

/// A line of `reads.txt`.
struct Read {
    kind: String,
    command: &'static Command,
    pairs: Pairs,
}

/// Returns the reads, and the commands that need no pages.
fn read_table() -> (Vec<Read>, BTreeSet<String>) {
    let text = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/src/widening/access/reads.txt"));
    let text = text.unwrap().replace("{id}", &ID.to_string()).replace("{home}", &HOME.to_string());
    let text = text.replace("{project}", &PROJECT.to_string());
    let (mut reads, mut unpaged) = (Vec::<Read>::new(), BTreeSet::new());
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let Some((kind, words)) = line.split_once(' ') else { continue };
        for word in words.split(' ') {
            match all_commands().find(|command| command.name == word) {
                Some(_) if kind == "unpaged" => drop(unpaged.insert(word.to_owned())),
                Some(command) => reads.push(Read { kind: kind.into(), command, pairs: Vec::new() }),
                None if word.contains('=') => reads.last_mut().unwrap().pairs.extend(pairs(word)),
                None => panic!("{word} in reads.txt is not a command"),
            }
        }
    }
    (reads, unpaged)
}

/// Returns the script's last cloud, which has resources of all kinds.
fn full_cloud() -> Cloud {
    let clouds = read_script().requests.into_values().flatten().map(|(cloud, _)| cloud);
    let mut cloud = clouds.max_by_key(|cloud| cloud.records.len()).unwrap();
    let gateway = json!({ "vni": 1, "gateway": { "host": ID, "epoch": 1, "inner": "10.1.1.1" } });
    cloud.put(&NetworkSpec::status_path(ID.into(), ID.into()), gateway).unwrap();
    let mut template = cloud.records[&path::template(ID.into())].clone();
    template["public"] = false.into();
    cloud.put(&path::template(ID.into()), template).unwrap();
    cloud
}

/// Returns the cloud without the owners and their resources. Projects go only if `has_projects` is false.
fn emptied(full: &Cloud, has_projects: bool) -> Cloud {
    let stays = |id: &str| {
        VISITORS.iter().any(|it| it.id().to_string() == id)
            || has_projects && id.parse().is_ok_and(|id| full.world.is_project(id))
    };
    let goes = |path: &str, record: &Value| {
        let account = record["account"].as_str().filter(|_| has_account(path, record));
        let owner = path.strip_prefix("/catalog/accounts/").or(account).or(record["owner"].as_str());
        // The receipt of a change to a project is also the project's event.
        let is_kept = record["public"] == true || record["event"]["owner"].as_str().is_some_and(stays);
        !is_kept && owner.is_some_and(|owner| !stays(owner))
    };
    let mut cloud = full.clone();
    for (path, _) in full.records.iter().filter(|(path, record)| goes(path, record)) {
        cloud.world.apply_znode(path, None).unwrap();
    }
    cloud
}

/// Returns the number of rows or objects that a caller gets. A refusal has none.
fn shown(cloud: &Cloud, caller: Caller, command: &'static Command, pairs: &Pairs) -> u64 {
    let count = |answer: Answer| answer.field("count").as_u64().unwrap_or(answer.fields().len() as u64);
    run(cloud, caller, command, pairs).map_or(0, |(_, answer)| count(answer))
}

fn rows(answer: &Answer) -> &[Value] {
    answer.fields().values().find_map(Value::as_array).map_or_default(Vec::as_slice)
}

/// Returns a read with each way to select owners.
fn scoped(read: &Read) -> Vec<Pairs> {
    let root = DomainId::ROOT;
    let scopes = [
        String::new(),
        "listall=true".into(),
        "listall=true projectid=-1".into(),
        format!("projectid={PROJECT}"),
        format!("account=a domainid={HOME}"),
        format!("domainid={HOME}"),
        format!("listall=true isrecursive=true domainid={root}"),
    ];
    scopes.iter().map(|scope| [pairs(scope), read.pairs.clone()].concat()).collect()
}

/// Returns the [`scoped`] requests, each also with the IDs from the rows that a root administrator gets.
fn variants(cloud: &Cloud, read: &Read) -> Vec<Pairs> {
    let (scoped, mut ids) = (scoped(read), BTreeMap::<_, BTreeSet<String>>::new());
    let selectors = read.command.all_parameters().filter(|it| {
        let is_scope = ["zoneid", "domainid", "projectid"].contains(&it.name);
        !is_scope
            && !it.is_required
            && (it.kind == Kind::Id || it.name.ends_with("ids") || it.name == "resourceid")
    });
    let selectors: Vec<_> = selectors.map(|it| it.name).collect();
    for (_, answer) in scoped.iter().flat_map(|it| run(cloud, Visitor::RootAdmin.caller(), read.command, it))
    {
        for (row, &name) in rows(&answer).iter().flat_map(|row| selectors.iter().map(move |name| (row, name)))
        {
            let is_own_id =
                ["ids", "certid", "nicid", "startid", "vmsnapshotid", "vmsnapshotids"].contains(&name);
            let found = ids.entry(name).or_default();
            found.extend(row[if is_own_id { "id" } else { name }].as_str().map(Into::into));
        }
    }
    let mut all = scoped.clone();
    for (name, found) in ids {
        // The first and the last row are enough. Most resources of the script have the ID `ID`.
        let tried = [found.first().cloned(), found.last().cloned(), Some(ID.to_string())];
        for id in BTreeSet::from_iter(tried.into_iter().flatten()) {
            all.extend(scoped.iter().map(|pairs| [pairs.clone(), vec![(name.into(), id.clone())]].concat()));
        }
    }
    all
}

#[test]
fn read_shows_only_the_owners_that_its_caller_manages() {
    let ((reads, _), original, mut failures) = (read_table(), full_cloud(), BTreeSet::new());
    for command in all_commands().filter(|it| matches!(it.action, Action::Read(_))) {
        if reads.iter().all(|read| read.command.name != command.name) {
            failures.insert(format!("{} is not in reads.txt", command.name));
        }
    }
    for owner in OWNERS {
        let full = staged(&original, owner);
        let empty = [false, true].map(|has_projects| emptied(&full, has_projects));
        for read in &reads {
            let (command, kind) = (read.command, read.kind.as_str());
            let requests =
                if ["owned", "project"].contains(&kind) { variants(&full, read) } else { scoped(read) };
            for visitor in VISITORS {
                // The administrators of the owners' domain manage its projects, whoever their members are.
                let has_projects = owner == Owner::RootAdmin && visitor.may_reach(Owner::Project);
                // An owner who is gone cannot be named, so a public list is compared only for those who must not name one.
                if kind == "public" && visitor.may_reach(owner) {
                    continue;
                }
                let (caller, empty) = (visitor.caller(), &empty[usize::from(has_projects)]);
                let seen = requests.iter().find(|pairs| {
                    let count = shown(&full, caller, command, pairs);
                    count > 0 && (kind == "root" || count > shown(empty, caller, command, pairs))
                });
                let is_expected = match kind {
                    "owned" => visitor.may_reach(owner),
                    "project" if has_projects => continue,
                    "project" => visitor.may_reach(Owner::Project),
                    "secret" => visitor.may_reach(owner) && visitor != Visitor::ReadOnlyAdmin,
                    "root" if visitor.may_reach(Owner::RootAdmin) => continue,
                    "root" | "public" => false,
                    _ => panic!("{kind} in reads.txt is not a kind of read"),
                };
                let subject = format!("{}: {visitor:?} against {owner:?}", command.name);
                match seen {
                    Some(pairs) if !is_expected => drop(failures.insert(format!("{subject} sees {pairs:?}"))),
                    None if is_expected => drop(failures.insert(format!("{subject} sees nothing"))),
                    _ => {}
                }
            }
        }
    }
    assert_none(&failures);
}

#[test]
fn every_list_has_pages() {
    let ((reads, unpaged), mut failures) = (read_table(), BTreeSet::new());
    let cloud = staged(&full_cloud(), Owner::Account);
    for read in reads.iter().filter(|read| !unpaged.contains(read.command.name)) {
        let page = |more| {
            let pairs = [read.pairs.clone(), pairs("listall=true"), pairs(more)].concat();
            run(&cloud, Visitor::RootAdmin.caller(), read.command, &pairs)
                .map(|(_, answer)| rows(&answer).len())
        };
        let pages = ["page=1 pagesize=1", "page=999 pagesize=500", "page=0 pagesize=1"].map(page);
        if !matches!(pages, [Ok(0 | 1), Ok(0), Err(_)]) {
            failures.insert(format!("{}: {pages:?}", read.command.name));
        }
    }
    assert_none(&failures);
}
