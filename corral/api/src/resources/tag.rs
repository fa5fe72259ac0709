//! Tags: key-value pairs that owners attach to VMs and templates.

use std::collections::BTreeSet;

use corral_model::{AccountId, Notes, Template, TemplateId, Transaction, Vm, VmId, World, path};
use serde::Serialize;

use crate::answer::Answer;
use crate::change::Change;
use crate::command::{Command, OWNERS, PAGE, list, map, text};
use crate::error::ApiError;
use crate::fields::Owner;
use crate::request::Request;
use crate::rows::{Page, keep, search, to_rows};

/// The maximum number of tags on one resource.
const TAGS_MAX: usize = 50;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listTags", "Lists tags", tags)
        .takes(&[text("key"), text("value"), text("resourceid"), text("resourcetype"), text("customer")])
        .shares(&[OWNERS, PAGE]),
    Command::change("createTags", "Adds tags to VMs or templates", create)
        .takes(&[
            list("resourceids").required(),
            text("resourcetype").required(),
            map("tags").required(),
            text("customer"),
        ])
        .asynchronous(),
    Command::change("deleteTags", "Removes tags", delete)
        .takes(&[list("resourceids").required(), text("resourcetype").required(), map("tags")])
        .asynchronous(),
];

fn tags(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, owners) = (request.world, request.owners_by(&["resourceid"])?);
    let vms = world.vms.iter().filter_map(|(id, entry)| Some((id, entry.spec.as_ref()?)));
    let vms = vms.filter(|(_, vm)| owners.include(vm.account));
    let vms = vms.map(|(id, vm)| TagAnswer::all(world, vm.account, "UserVm", &id.to_string(), &vm.notes));
    let templates = world.templates.iter().filter(|(_, template)| owners.include(template.account));
    let templates = templates.map(|(id, template)| {
        TagAnswer::all(world, template.account, "Template", &id.to_string(), &template.notes)
    });
    let mut rows = to_rows(vms.chain(templates).flatten());
    keep(&mut rows, request.parameters, &["key", "value", "resourceid", "resourcetype", "customer"])?;
    search(&mut rows, request.parameters, &["key", "value"])?;
    Ok(Page::from_parameters(request.parameters)?.of("tag", rows))
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let new = request.parameters.pairs("tags")?;
    if new.is_empty() || new.values().any(String::is_empty) {
        return Err(ApiError::parameter("each tag needs a key and a value"));
    }
    let customer = request.parameters.text("customer")?;
    change(request, "createTags", |Notes { tags, customers, .. }| {
        if let Some(key) = new.keys().find(|key| tags.contains_key(*key)) {
            return Err(ApiError::internal(format_args!("the tag {key} already exists; remove it first")));
        }
        tags.extend(new.clone());
        customers.extend(new.keys().filter_map(|key| Some((key.clone(), customer?.to_owned()))));
        if tags.len() > TAGS_MAX {
            return Err(ApiError::parameter(format_args!("a resource can have at most {TAGS_MAX} tags")));
        }
        Ok(())
    })
}

/// Deletes the given tags, or all tags if none are given. A tag given without a value matches any value.
fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let gone = request.parameters.pairs("tags")?;
    change(request, "deleteTags", |Notes { tags, customers, .. }| {
        let before = tags.len();
        let goes = |key: &String, value: &String| {
            gone.is_empty() || gone.get(key).is_some_and(|gone| gone.is_empty() || gone == value)
        };
        tags.retain(|key, value| !goes(key, value));
        customers.retain(|key, _| tags.contains_key(key));
        let found = tags.len() < before;
        if found {
            Ok(())
        } else {
            Err(ApiError::parameter("cannot delete tags: the resource has no matching tags"))
        }
    })
}

/// Applies the `change` callback to the tags of every VM or template listed in the `resourceids` parameter.
fn change(
    request: &Request<'_>,
    command: &str,
    change: impl Fn(&mut Notes) -> Result<(), ApiError>,
) -> Result<Change, ApiError> {
    let (world, (zone, _)) = (request.world, request.zone()?);
    let changed = |notes: &Notes| {
        let mut notes = notes.clone();
        change(&mut notes).map(|()| notes)
    };
    let kind = request.parameters.required("resourcetype")?.to_lowercase();
    let mut transaction = Transaction::default();
    let ids: BTreeSet<_> = request.parameters.list("resourceids").into_iter().collect();
    for id in ids {
        let no_such = || ApiError::no_such("resourceids", id);
        transaction = match kind.as_str() {
            "uservm" => {
                let id: VmId = id.parse().map_err(|_| no_such())?;
                let vm = world.vms.spec(id).ok_or_else(no_such)?;
                request.check_access(vm.account)?;
                let notes = changed(&vm.notes)?;
                transaction.set(path::vm(zone, id), vm, &Vm { notes, ..vm.record.clone() })
            }
            "template" => {
                let id: TemplateId = id.parse().map_err(|_| no_such())?;
                let template = world.templates.get(&id).ok_or_else(no_such)?;
                request.check_access(template.account)?;
                let notes = changed(&template.notes)?;
                transaction.set(path::template(id), template, &Template { notes, ..template.record.clone() })
            }
            other => {
                let text =
                    format_args!("resourcetype={other}: only UserVm and Template resources can have tags");
                return Err(ApiError::parameter(text));
            }
        };
    }
    Change::with_receipt(request, command, transaction, Answer::success())
}

#[derive(Serialize)]
pub(super) struct TagAnswer {
    key: String,
    value: String,
    resourcetype: &'static str,
    resourceid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    customer: Option<String>,
    #[serde(flatten)]
    owner: Option<Owner>,
}

impl TagAnswer {
    /// Returns the API representation of each tag on one resource.
    pub(super) fn all(
        world: &World,
        owner: AccountId,
        kind: &'static str,
        id: &str,
        notes: &Notes,
    ) -> Vec<Self> {
        let tag = |(key, value): (&String, &String)| Self {
            key: key.clone(),
            value: value.clone(),
            resourcetype: kind,
            resourceid: id.into(),
            customer: notes.customers.get(key).cloned(),
            owner: Owner::new(world, owner),
        };
        notes.tags.iter().map(tag).collect()
    }
}
