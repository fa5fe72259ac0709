//! `corral backup rm`.

use clap::Args;
use corral_daemon::Failure;
use corral_model::counted;
use corral_responses::Backup;
use zabra_cli::escape::one_field;

use super::select;
use crate::client::lookup::id_filter;
use crate::client::{Client, Named as _, Row};
use crate::input::{can_ask, confirm, require_consent};
use crate::output::{print_notice, say};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The names or IDs of the backups. A backup can be deleted only with the increments that build on it
    #[arg(required_unless_present = "of", value_name = "BACKUP")]
    backups: Vec<String>,
    /// Deletes all backups of this VM, except those that a copy of the cloud may have taken. Needs --yes without a terminal
    #[arg(long, value_name = "VM", conflicts_with = "backups")]
    of: Option<String>,
    /// Deletes without asking. The command asks only on a terminal
    #[arg(short, long)]
    yes: bool,
}

pub(super) fn run(client: &Client, Arguments { backups, of, yes }: &Arguments) -> Result<(), Failure> {
    let mut backups = match of {
        Some(vm) => all_of(client, vm)?,
        None => backups.iter().map(|name| find_exactly(client, name)).collect::<Result<_, _>>()?,
    };
    if let Some(vm) = of {
        require_consent(*yes, &format!("permanently deletes {} of {vm}", counted(backups.len(), "backup")))?;
    } else if !yes && can_ask() {
        let names = one_field(&backups.iter().map(|it| &*it.name).collect::<Vec<_>>().join(", "));
        if !confirm(&format!("Permanently delete {names}?"))? {
            return Err(Failure::Refused("nothing was deleted".into()));
        }
    }
    while let Some(next) =
        backups.iter().rfind(|it| !backups.iter().any(|other| builds_on(other, it))).cloned()
    {
        client.wait("deleteBackup", &[("id", &next.id)])?;
        say!("{}  gone", one_field(&next.name));
        backups.retain(|it| it.id != next.id);
    }
    // Only a damaged repository has manifests that name each other as parents.
    backups.iter().try_for_each(|backup| client.wait("deleteBackup", &[("id", &backup.id)]))
}

fn builds_on(increment: &Backup, parent: &Backup) -> bool {
    increment.corralvolumes.iter().any(|volume| volume.parentid.as_ref() == Some(&parent.id))
}

/// Does not accept `VM` or `VM@DATE`, with which a repeated command would delete another backup.
fn find_exactly(client: &Client, name: &str) -> Result<Row<Backup>, Failure> {
    let mut rows = client.list::<Backup>(&[id_filter(name).unwrap_or(("name", name))])?;
    rows.retain(|backup| backup.is(name));
    if rows.is_empty() {
        return Err(Failure::Refused(format!(
            "no backup is named {name:?}; pass a name from `corral backup ls`, or --of VM for all backups of a VM"
        )));
    }
    let backup = select::only(&rows, name)?;
    if id_filter(name).is_none() && !select::history(client, name, false)?.is_empty() {
        return Err(Failure::Refused(format!(
            "{name} is the name of both a VM and a backup; use --of {name} for all backups of the VM, or {} for the other",
            backup.id
        )));
    }
    Ok(backup)
}

fn all_of(client: &Client, vm: &str) -> Result<Vec<Row<Backup>>, Failure> {
    let mut history = select::history(client, vm, false)?;
    let first = history.first().ok_or_else(|| select::no_backups(vm))?;
    select::check_not_renamed(vm, &history)?;
    if history.iter().any(|backup| backup.virtualmachineid != first.virtualmachineid) {
        return Err(select::ambiguous(vm, &history));
    }
    if select::is_of_other_cloud(first) && id_filter(vm).is_none() {
        return Err(Failure::Refused(format!(
            "another cloud took the backups of {vm}, and may still need them; to delete them, use --of {}",
            first.virtualmachineid
        )));
    }
    if let Some(former) = &first.corralformeraccount
        && select::names_other_vm(client, vm, first)?
    {
        return Err(Failure::Refused(format!(
            "the VM {vm} has no backups, but a deleted VM of the former account {} had that name; to delete its \
             backups, use --of {}",
            one_field(former),
            first.virtualmachineid
        )));
    }
    let unknown = history.iter().filter(|it| select::has_unknown_writer(it)).count();
    history.retain(|it| !select::has_unknown_writer(it));
    if history.is_empty() {
        return Err(Failure::Refused(select::unknown_writer_note(vm, unknown)));
    } else if unknown > 0 {
        print_notice(format_args!("{}", select::unknown_writer_note(vm, unknown)));
    }
    Ok(history)
}
