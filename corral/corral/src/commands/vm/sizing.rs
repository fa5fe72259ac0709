//! The options that choose the size of a new or resized VM.

use clap::Args;
use corral_daemon::Failure;
use corral_responses::{CUSTOM_OFFERING, ServiceOffering};

use crate::client::Client;
use crate::client::lookup::pick;
use crate::output::print_notice;
use crate::size;

/// The service offering of a new VM if no option chooses a size.
const DEFAULT: &str = "small";

/// The memory of a new VM with `--cpus`, unless its image needs more. It equals that of [`DEFAULT`] in a new cloud.
const DEFAULT_MEMORY_MIB: u32 = 512;

/// The parameters of an API command that select a size.
type SizeParameters = Vec<(&'static str, String)>;

#[derive(Debug, Args)]
pub(crate) struct Sizing {
    /// The VM's size, as the name of a service offering. A new VM gets small by default, or more memory if its catalog image needs it
    #[arg(long, conflicts_with_all = ["cpus", "memory"])]
    pub(crate) size: Option<String>,
    /// The number of virtual CPUs, instead of a named size
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=255))]
    pub(crate) cpus: Option<u32>,
    /// The memory, such as 512M or 4G, instead of a named size
    #[arg(long, value_name = "SIZE", value_parser = size::parse_memory_mib)]
    pub(crate) memory: Option<u32>,
}

impl std::fmt::Display for Sizing {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cpus = self.cpus.map(|cpus| format!("{cpus} CPU{}", if cpus == 1 { "" } else { "s" }));
        let memory = self.memory.map(|mib| size::show(u64::from(mib) << 20));
        formatter.write_str(
            &[self.size.clone(), cpus, memory].into_iter().flatten().collect::<Vec<_>>().join(", "),
        )
    }
}

impl Sizing {
    /// Returns these options, with the CPUs and the memory that they leave open.
    pub(crate) fn or(&self, cpus: u32, memory_mib: u32) -> Self {
        let fill = |given: Option<u32>, usual| given.or(Some(usual)).filter(|_| self.size.is_none());
        Self { size: self.size.clone(), cpus: fill(self.cpus, cpus), memory: fill(self.memory, memory_mib) }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.size.is_none() && self.cpus.is_none() && self.memory.is_none()
    }

    /// Returns the parameters of `scaleVirtualMachine`. The VM keeps the CPUs or the memory that no option gives.
    pub(crate) fn for_resize(&self, client: &Client) -> Result<SizeParameters, Failure> {
        match &self.size {
            Some(name) => client.find::<ServiceOffering>(name).map(|offering| named(&offering)),
            None => require_custom(client).map(|()| custom(self.cpus, self.memory)),
        }
    }

    /// Returns the parameters of `deployVirtualMachine`. `needed_mib` is the memory that the image needs, if known.
    pub(crate) fn for_deployment(
        &self,
        client: &Client,
        needed_mib: Option<u32>,
    ) -> Result<SizeParameters, Failure> {
        let warn_below = |memory_mib: u32| {
            if let Some(needed) = needed_mib.filter(|needed| *needed > memory_mib) {
                print_notice(format_args!(
                    "the image should have {needed} MiB of memory, and may not boot with {memory_mib} MiB"
                ));
            }
        };
        if self.cpus.is_some() || self.memory.is_some() {
            require_custom(client)?;
            let memory = self.memory.unwrap_or(DEFAULT_MEMORY_MIB.max(needed_mib.unwrap_or(0)));
            warn_below(memory);
            return Ok(custom(self.cpus.or(Some(1)), Some(memory)));
        }
        let offerings = client.list::<ServiceOffering>(&[])?;
        if let Some(needed) = needed_mib.filter(|_| self.is_empty())
            && !offerings.iter().any(|it| it.name == DEFAULT && it.memory >= needed)
        {
            if allows_custom(client)? {
                return Ok(custom(Some(1), Some(needed)));
            }
            let fitting = offerings.iter().filter(|it| it.memory >= needed);
            if let Some(smallest) = fitting.min_by_key(|it| (it.memory, it.cpunumber)) {
                return Ok(named(smallest));
            }
        }
        let offering = pick(offerings, self.size.as_deref().unwrap_or(DEFAULT))?;
        warn_below(offering.memory);
        Ok(named(&offering))
    }
}

fn named(offering: &ServiceOffering) -> SizeParameters {
    vec![("serviceofferingid", offering.id.clone())]
}

fn custom(cpus: Option<u32>, memory_mib: Option<u32>) -> SizeParameters {
    let mut parameters = vec![("serviceofferingid", CUSTOM_OFFERING.to_owned())];
    parameters.extend(cpus.map(|cpus| ("details[0].cpuNumber", cpus.to_string())));
    parameters.extend(memory_mib.map(|mib| ("details[0].memory", mib.to_string())));
    parameters
}

fn allows_custom(client: &Client) -> Result<bool, Failure> {
    Ok(client.first::<ServiceOffering>(&[("id", CUSTOM_OFFERING)])?.is_some())
}

fn require_custom(client: &Client) -> Result<(), Failure> {
    if allows_custom(client)? {
        return Ok(());
    }
    Err(Failure::Refused(
        "--cpus and --memory are not available, because allow.custom.vm.sizes is false; pass --size with \
         a name from `corral size ls`"
            .into(),
    ))
}
