//! Lists resources, and finds one by its name or ID.

use corral_daemon::Failure;
use corral_responses::{ApiCommand, Project, VirtualMachine, Volume, Zone};
use serde::de::DeserializeOwned;
use zabra_cli::escape::one_field;
use zabra_cli::suggest::closest_match;

use super::resources::{Listed, Named};
use super::response::{self, Row};
use super::{Client, PROJECT_ID, Parameters, shell_word};

/// The API's largest page.
pub(crate) const PAGE_SIZE: usize = 500;

/// The number of names that an error suggests.
const NAMES_SHOWN: usize = 20;

/// The maximum number of characters in a filter.
const FILTER_MAX: usize = 255;

/// The filter that selects everything that the caller may see, except for the resources of projects.
pub(crate) const ALL: &Parameters = &[("listall", "true")];

impl Client {
    /// Makes the client work in the project with this name or ID.
    pub(crate) fn in_project(self, name: Option<&str>) -> Result<Self, Failure> {
        Ok(Self { project: name.map(|name| find_project(&self, name)).transpose()?, ..self })
    }

    /// Returns all rows that match `filters`.
    pub(crate) fn list<T: Listed>(&self, filters: &Parameters) -> Result<Vec<Row<T>>, Failure> {
        self.list_with(T::COMMAND, filters)
    }

    /// Like [`list`](Self::list), with another command than the usual one for `T`.
    pub(crate) fn list_with<T: DeserializeOwned>(
        &self,
        command: &str,
        filters: &Parameters,
    ) -> Result<Vec<Row<T>>, Failure> {
        response::rows(&self.send(command, &[filters, &[("pagesize", "-1")]].concat())?)
    }

    /// Lists the caller's resources, or with `of_all` those of all accounts and projects that the caller may see. A
    /// client in a project lists only that project's resources.
    pub(crate) fn list_owned<T: Listed>(
        &self,
        of_all: bool,
        filters: &Parameters,
    ) -> Result<Vec<Row<T>>, Failure> {
        self.list(&[filters, self.owner_filters(of_all)].concat())
    }

    /// Returns the filters that [`list_owned`](Self::list_owned) adds.
    pub(crate) fn owner_filters(&self, of_all: bool) -> &'static Parameters<'static> {
        // `listall` omits the resources of projects unless `projectid` is -1.
        if of_all && self.project.is_none() { &[("listall", "true"), (PROJECT_ID, "-1")] } else { &[] }
    }

    /// Returns a page of `size` rows, at most [`PAGE_SIZE`]. The first page has the number 1.
    pub(crate) fn page<T: Listed>(
        &self,
        filters: &Parameters,
        number: u32,
        size: usize,
    ) -> Result<Vec<Row<T>>, Failure> {
        let (number, size) = (number.to_string(), size.to_string());
        response::rows(
            &self.send(T::COMMAND, &[filters, &[("page", &number), ("pagesize", &size)]].concat())?,
        )
    }

    pub(crate) fn first<T: Listed>(&self, filters: &Parameters) -> Result<Option<Row<T>>, Failure> {
        Ok(self.list(filters)?.into_iter().next())
    }

    /// Returns the resource with an ID from an earlier response.
    pub(crate) fn get<T: Listed + Named>(&self, id: &str) -> Result<Row<T>, Failure> {
        let missing = || Failure::Refused(format!("the {} {id} no longer exists", T::NOUN));
        self.first(&[("id", id)])?.ok_or_else(missing)
    }

    /// Returns the resource with this name or ID among those that the API lists by default.
    pub(crate) fn find<T: Listed + Named>(&self, name: &str) -> Result<Row<T>, Failure> {
        pick(self.list(&[])?, name)
    }

    pub(crate) fn find_id<T: Listed + Named>(&self, name: &str) -> Result<String, Failure> {
        Ok(self.find::<T>(name)?.id().to_owned())
    }

    /// Like [`find`](Self::find), but an ID also selects another account's resource. A name matches only the caller's
    /// own resources, so that a typo cannot affect another account.
    pub(crate) fn find_any<T: Listed + Named>(&self, name: &str) -> Result<Row<T>, Failure> {
        let rows = self.candidates::<T>(&[], name)?;
        if rows.iter().any(|row| row.is(name)) {
            return pick(rows, name);
        }
        Err(self.of_other_owners::<T>(name).unwrap_or_else(|| self.no_such(&rows, name)))
    }

    /// Returns few rows that include all with this name or ID, among those that match `filters`.
    pub(crate) fn candidates<T: Listed>(
        &self,
        filters: &Parameters,
        name: &str,
    ) -> Result<Vec<Row<T>>, Failure> {
        let list = |filter: Option<(&str, &str)>| self.list(&[filters, filter.as_slice()].concat());
        // A name may have the form of an ID.
        match id_filter(name).map(|by_id| list(Some(by_id))).transpose()? {
            Some(rows) if !rows.is_empty() => Ok(rows),
            _ => list(text_filter("name", name)),
        }
    }

    /// Returns the error for a name that none of its [`candidates`](Self::candidates) has.
    pub(crate) fn no_such<T: Listed + Named>(&self, candidates: &[Row<T>], name: &str) -> Failure {
        let names = |rows: &[Row<T>], count| suggest(name, rows.iter().map(|row| row.name()), count);
        if id_filter(name).is_some() || !candidates.is_empty() {
            return unknown::<T>(name, &names(candidates, candidates.len()));
        }
        let first = self.send(T::COMMAND, &[("page", "1"), ("pagesize", &PAGE_SIZE.to_string())]);
        let others = first.and_then(|first| {
            Ok(names(&response::rows(&first)?, first["count"].as_u64().unwrap_or_default() as usize))
        });
        others.map_or_else(|failure| failure, |others| unknown::<T>(name, &others))
    }

    /// Returns the error for a name that the caller does not own, if it selects resources that the caller may see.
    pub(crate) fn of_other_owners<T: Listed + Named>(&self, name: &str) -> Option<Failure> {
        let mut rows = self.candidates::<T>(self.owner_filters(true), name).ok()?;
        rows.retain(|row| row.is(name));
        owned_by_others(&rows, name)
    }

    /// Returns the volumes with this name or ID and the root volumes of the VMs with this name, among those that match
    /// `owners`. Volumes whose names differ in case may be included.
    pub(crate) fn volume_candidates(
        &self,
        owners: &Parameters,
        name: &str,
    ) -> Result<Vec<Row<Volume>>, Failure> {
        let mut volumes = self.candidates::<Volume>(owners, name)?;
        let vms = if volumes.iter().all(|volume| volume.id != name) {
            self.candidates::<VirtualMachine>(owners, name)?
        } else {
            Vec::new()
        };
        for vm in vms.iter().filter(|vm| vm.name == name) {
            let roots =
                self.list::<Volume>(&[owners, &[("virtualmachineid", &vm.id), ("type", "ROOT")]].concat())?;
            volumes.retain(|it| roots.iter().all(|root| root.id != it.id));
            volumes.splice(..0, roots);
        }
        Ok(volumes)
    }

    /// Returns whether the server has this command, and the caller's role allows it.
    pub(crate) fn may_call(&self, command: &str) -> Result<bool, Failure> {
        Ok(self.first::<ApiCommand>(&[("name", command)])?.is_some())
    }
}

/// Returns the filter that selects `name`, if `name` is an ID.
pub(crate) fn id_filter(name: &str) -> Option<(&str, &str)> {
    uuid::Uuid::try_parse(name).ok().map(|_| ("id", name))
}

/// Returns a filter by a text that the user has typed, unless the API would refuse it.
pub(crate) fn text_filter<'a>(parameter: &'a str, text: &'a str) -> Option<(&'a str, &'a str)> {
    (!text.trim().is_empty() && text.chars().count() <= FILTER_MAX).then_some((parameter, text))
}

/// Returns the error that lists other owners' `rows`, which have the name `name`.
fn owned_by_others<T: Named>(rows: &[Row<T>], name: &str) -> Option<Failure> {
    let line = |row: &Row<T>| {
        let owner = |kind: &str| Some(format!("{kind} {}", one_field(row.json()[kind].as_str()?)));
        Some(format!("\n  {}  {}", row.id(), owner("project").or_else(|| owner("account"))?))
    };
    let (lines, noun): (String, _) = (rows.iter().filter_map(line).collect(), T::NOUN);
    (!lines.is_empty()).then(|| {
        Failure::Refused(format!(
            "no {noun} is named {name} among your own; for another owner's, use its ID:{lines}"
        ))
    })
}

/// Returns the row whose name or ID equals `name`. Fails unless exactly one row matches.
pub(crate) fn pick<T: Named>(rows: Vec<Row<T>>, name: &str) -> Result<Row<T>, Failure> {
    let (mut found, others): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| row.is(name));
    if found.iter().any(|row| !row.yields_name()) {
        found.retain(|row| !row.yields_name());
    }
    if found.len() > 1 {
        let line = |row: &Row<T>| {
            let details = ["id", "state", "ipaddress", "created"].map(|field| row.json()[field].as_str());
            details.into_iter().flatten().collect::<Vec<_>>().join("  ")
        };
        let lines: Vec<_> = found.iter().map(line).collect();
        return Err(Failure::Refused(format!(
            "the name {name} is ambiguous; use one of these IDs:\n  {}",
            lines.join("\n  ")
        )));
    }
    found.pop().ok_or_else(|| unknown::<T>(name, &available(name, others.iter().map(|row| row.name()))))
}

fn unknown<T: Named>(name: &str, others: &str) -> Failure {
    let shown = if name.is_empty() || name.trim() != name { format!("{name:?}") } else { name.to_owned() };
    Failure::Refused(format!("no {} is named {shown}; {others}", T::NOUN))
}

/// Lists the names that a user could have meant.
pub(super) fn available<'a>(typed: &str, names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<_> = names.collect();
    suggest(typed, names.iter().copied(), names.len())
}

/// Like [`available`], for the first of `count` names.
fn suggest<'a>(typed: &str, names: impl Iterator<Item = &'a str>, count: usize) -> String {
    let (mut names, typed): (Vec<_>, _) = (names.map(one_field).collect(), typed.to_lowercase());
    if let Some(meant) = names.iter().find(|name| name.to_lowercase() == typed) {
        return format!("names are case-sensitive: did you mean {meant}?");
    }
    let known: Vec<&str> = names.iter().map(|name| &**name).collect();
    if let Some(meant) = closest_match(&typed, &known).filter(|_| count > NAMES_SHOWN) {
        return format!("did you mean {meant}?");
    }
    names.truncate(NAMES_SHOWN);
    match count.saturating_sub(names.len()) {
        _ if names.is_empty() => "there are none".into(),
        0 => format!("available: {}", names.join(", ")),
        more => format!("available: {} and {more} more", names.join(", ")),
    }
}

pub(crate) fn find_project(client: &Client, name: &str) -> Result<Row<Project>, Failure> {
    pick(client.list(ALL)?, name)
}

/// Returns a VM's ID.
pub(crate) fn find_machine(client: &Client, name: &str) -> Result<String, Failure> {
    Ok(client.find_any::<VirtualMachine>(name)?.id.clone())
}

/// Returns the word that selects a VM in a command that the user is told to run: its name if that works, or else its ID.
pub(crate) fn vm_reference(client: &Client, id: &str, name: &str) -> String {
    let own = client.list::<VirtualMachine>(&[("name", name)]).and_then(|rows| pick(rows, name));
    if client.project.is_none() && own.is_ok_and(|vm| vm.id == id) { shell_word(name) } else { id.to_owned() }
}

/// Fails unless the caller is a root administrator. For other callers, some lists are empty instead of refused.
pub(crate) fn require_root_admin(client: &Client, command: &str) -> Result<(), Failure> {
    if client.may_call("listHosts")? {
        return Ok(());
    }
    Err(Failure::Refused(format!("`corral {command}` needs the API keys of a root administrator")))
}

/// Returns the ID of the cloud's zone.
pub(crate) fn zone(client: &Client) -> Result<String, Failure> {
    let zone = client.first::<Zone>(&[])?.map(|zone| zone.id.clone());
    zone.ok_or_else(|| Failure::Refused("the cloud has no zone yet; wait until it has started".into()))
}

/// Finds a volume by name or ID. The name of a VM selects its root volume. Names match only the caller's own
/// volumes.
pub(crate) fn find_volume(client: &Client, name: &str) -> Result<Volume, Failure> {
    let rows = client.volume_candidates(&[], name)?;
    let is_meant = |it: &Volume| it.is(name) || is_root_of(it, name);
    let mut meant: Vec<_> = rows.iter().map(|row| &**row).filter(|it| is_meant(it)).collect();
    let has_failed =
        |it: &Volume| is_root_of(it, name) && it.attachment.as_ref().is_some_and(|vm| vm.vmstate == "Error");
    if meant.iter().any(|it| is_root_of(it, name) && !has_failed(it)) {
        meant.retain(|it| !has_failed(it));
    }
    match meant[..] {
        [] => {
            let mut others = client.volume_candidates(client.owner_filters(true), name).unwrap_or_default();
            others.retain(|it| is_meant(it));
            Err(owned_by_others(&others, name).unwrap_or_else(|| client.no_such(&rows, name)))
        }
        [only] => Ok(only.clone()),
        _ => {
            let line = |volume: &Volume| {
                let kind = if is_root_of(volume, name) { "the root volume of the VM" } else { "the volume" };
                format!("\n  {}  {kind} {name}, created {}", volume.id, volume.created)
            };
            let lines: String = meant.into_iter().map(line).collect();
            Err(Failure::Refused(format!("the name {name} is ambiguous; use one of these IDs:{lines}")))
        }
    }
}

pub(crate) fn is_root_of(volume: &Volume, vm: &str) -> bool {
    volume.kind == "ROOT" && vm_name(volume) == Some(vm)
}

pub(crate) fn vm_name(volume: &Volume) -> Option<&str> {
    Some(&volume.attachment.as_ref()?.vmname)
}

#[cfg(test)]
mod tests {
    use corral_responses::Host;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn error_suggests_only_the_first_names() {
        let names: Vec<_> = (1..=2000).map(|number| format!("vm{number}")).collect();
        let said = |count| available("db", names.iter().take(count).map(String::as_str));
        assert!(said(2000).ends_with("vm19, vm20 and 1980 more"), "{}", said(2000));
        assert!(said(20).ends_with("vm19, vm20"));
    }

    #[test]
    fn id_matches_in_any_case_and_an_error_shows_stray_spaces_and_the_wrong_case() {
        let rows: Vec<Row<Host>> = from_value(json!([{ "id": "ab-12", "name": "web" }])).unwrap();
        assert_eq!(pick(rows.clone(), "AB-12").unwrap().id, "ab-12");
        for (name, said) in [
            ("web ", r#"named "web ";"#),
            ("", r#"named "";"#),
            ("db", "named db;"),
            ("WEB", "case-sensitive: did you mean web?"),
        ] {
            assert!(pick(rows.clone(), name).unwrap_err().to_string().contains(said), "{name}");
        }
    }
}
