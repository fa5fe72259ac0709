//! `corral why`: explains the state of each resource with a name.

use corral_daemon::Failure;
use corral_responses::{Acl, Host, LoadBalancer, Network, VirtualMachine, Volume, Vpc};
use zabra_cli::escape::one_field;

use super::hosts::power;
use super::network::{acl, balancer, limits, net, secondary, vpc};
use super::vm::status::{Changes, describe, headline, is_simulated, restore_advice};
use crate::client::lookup::pick;
use crate::client::{Client, Listed, Named, Row};
use crate::output::{plain_value, say};
use crate::size;

/// The resources with one name that have been explained.
struct Search<'a> {
    client: &'a Client,
    name: &'a str,
    count: usize,
    /// Whether the name selects exactly one resource of some kind.
    is_unique: bool,
    ambiguity: Option<Failure>,
}

impl Search<'_> {
    fn explain<T: Named>(
        &mut self,
        mut rows: Vec<Row<T>>,
        explain: impl Fn(&T) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        rows.retain(|row| row.is(self.name));
        for row in &rows {
            if self.count > 0 {
                say!("");
            }
            self.count += 1;
            explain(row)?;
            if rows.len() > 1 {
                say!("  ID: {}", row.id());
            }
        }
        self.is_unique |= rows.len() == 1;
        if rows.len() > 1 {
            self.ambiguity = pick(rows, self.name).err();
        }
        Ok(())
    }

    /// Lists the candidates of a kind. The caller's role may not allow that.
    fn list<T: Listed>(&self) -> Vec<Row<T>> {
        self.client.candidates(&[], self.name).unwrap_or_default()
    }
}

pub(crate) fn run(client: &Client, name: &str) -> Result<(), Failure> {
    let machines = client.candidates::<VirtualMachine>(&[], name)?;
    let mut search = Search { client, name, count: 0, is_unique: false, ambiguity: None };
    search.explain(machines.clone(), |vm| explain_vm(client, name, &vm.id))?;
    search.explain::<Volume>(search.list(), |volume| explain_volume(client, &volume.id))?;
    search.explain::<Network>(search.list(), |network| net::explain(client, &network.id))?;
    search.explain::<Vpc>(search.list(), |found| vpc::explain(client, found))?;
    search.explain::<Acl>(search.list(), |found| acl::explain(client, found))?;
    search.explain::<LoadBalancer>(search.list(), |found| balancer::explain(client, found))?;
    search.explain::<Host>(search.list(), |host| power::explain(client, &host.id))?;
    match search {
        Search { is_unique: true, .. } => Ok(()),
        Search { ambiguity: Some(failure), .. } => Err(failure),
        _ => Err(client.of_other_owners::<VirtualMachine>(name).unwrap_or_else(|| {
            let failure = client.no_such(&machines, name);
            Failure::Refused(format!(
                "{failure}\nNo volume, network, load balancer or host has that name either"
            ))
        })),
    }
}

fn explain_vm(client: &Client, name: &str, id: &str) -> Result<(), Failure> {
    // The API explains what a VM waits for only if the request selects the VM by its ID.
    let (machine, changes) = (client.get::<VirtualMachine>(id)?, Changes::of(client, id)?);
    let (state, details) = (&*machine.state, machine.details.clone().unwrap_or_default());
    let (obstacle, reason) =
        (details.waits.as_ref().or(machine.corralreason.as_ref()), details.why.as_deref());
    let (last, power) = (changes.last(), changes.last_of_power());
    say!("{}", headline(name, &machine));
    if let Some(reason) = reason {
        let what = if state == "Running" { "Restarted" } else { "Reason" };
        say!("  {what}: {}.", one_field(reason));
    } else if state == "Stopped" && obstacle.is_none() {
        match power {
            Some(event) if event.kind == "VM.CREATE" => say!("  It has never been started."),
            Some(_) => {}
            None => say!("  It was stopped by a user or never started; the event log no longer says which."),
        }
    }
    if let Some(obstacle) = obstacle {
        say!("  {obstacle}");
    }
    if machine.corralresumable.is_some() {
        say!("  `corral down` has stopped it. `corral start --resume` starts all such VMs in their order.");
    }
    if let Some(order) = super::vm::order::describe(&machine) {
        say!("  Start order: {order}.");
    }
    if is_simulated(&machine) {
        say!("  It is simulated, and runs no guest.");
    }
    if let Some(host) = &machine.hostname {
        say!("  Host: {}.", one_field(host));
    }
    for restriction in &machine.corralrestrictions {
        say!("  {}", one_field(restriction));
    }
    for limit in limits::of_nics(&machine) {
        say!("  Network limit: {limit}.");
    }
    if let Some(event) = last {
        say!("  Last change: {}.", describe(event, reason));
    }
    if let Some(event) = power.filter(|_| power != last) {
        say!("  Before that: {}.", describe(event, reason));
    }
    match (obstacle, state) {
        _ if reason.is_some_and(|reason| reason.contains("Permission denied")) => {
            say!(
                "  QEMU cannot reach the VM's files. Run `corral doctor` on the host, which prints the fix."
            );
        }
        (None, "Stopped") => say!("  corral start {name}"),
        (None, "Error") => match restore_advice(client, id, name) {
            Some(advice) => say!("  {advice}, and keeps its addresses and schedules."),
            None => say!("  corral rm {name}"),
        },
        _ => {}
    }
    secondary::explain(&machine)?;
    net::explain_problems_of(client, &machine)
}

fn explain_volume(client: &Client, id: &str) -> Result<(), Failure> {
    let volume = client.get::<Volume>(id)?;
    let (name, state) = (one_field(&volume.name), plain_value("state", &volume.state).to_lowercase());
    match (&*state, &volume.corralreason) {
        ("failed", _) => say!("Volume {name} has failed."),
        ("ready", Some(_)) => say!("Volume {name} has a problem."),
        _ => say!("Volume {name} is {state}."),
    }
    for reason in [&volume.status, &volume.corralreason].into_iter().flatten() {
        say!("  Reason: {}.", one_field(reason.trim_end_matches('.')));
    }
    let storage = volume.disk.as_ref().and_then(|disk| disk.storage.as_deref());
    let place = storage.map_or_default(|it| format!(" on {}", one_field(it)));
    let user = match &volume.attachment {
        Some(it) => format!("attached to {}, which is {}", one_field(&it.vmname), it.vmstate.to_lowercase()),
        None => "not attached".into(),
    };
    say!("  It has {}{place}, and is {user}.", size::show(volume.size));
    if let Some(rates) = size::show_rates(&volume.disk_rates) {
        say!("  Its I/O is limited to {rates}. A changed limit applies when the VM next starts or migrates.");
    }
    if let Some(event) = Changes::of(client, id)?.last() {
        say!("  Last change: {}.", describe(event, None));
    }
    if volume.state == "Destroy" {
        say!("  corral volume recover {name}");
    }
    Ok(())
}
