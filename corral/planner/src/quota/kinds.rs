//! The types of resources that quotas limit, and amounts of them.

use alloc::format;
use alloc::string::{String, ToString as _};
use core::ops::{AddAssign, Index};

use corral_model::settings::{self, Setting};

use crate::mib::Mib;

/// A type of resource. CloudStack's types come first, in the order of their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceType {
    /// VMs that are not destroyed.
    Vm,
    /// Public addresses.
    PublicIp,
    /// Root and data volumes.
    Volume,
    /// Snapshots of volumes and of VMs.
    Snapshot,
    /// Templates.
    Template,
    /// The projects in a domain, or those that an account administers.
    Project,
    /// Isolated networks.
    Network,
    /// VPCs.
    Vpc,
    /// Virtual CPUs.
    Cpu,
    /// The memory of VMs.
    Memory,
    /// The size of volumes.
    PrimaryStorage,
    /// The size of snapshots and templates.
    SecondaryStorage,
    /// Backups of VMs.
    Backup,
    /// The size of backups, before deduplication.
    BackupStorage,
    /// SSH key pairs.
    KeyPair,
    /// Affinity groups.
    AffinityGroup,
    /// The users of an account.
    User,
    /// TLS certificates.
    Certificate,
    /// Volumes with a copy that is offered for download, or that is being made.
    Download,
    /// Unfinished jobs.
    PendingJob,
    /// The accounts in a domain, without projects.
    Account,
    /// The domains below a domain.
    Subdomain,
    /// The size of the records of an account's resources.
    ClusterState,
}

impl ResourceType {
    /// All types, in the order of their numbers.
    pub const ALL: [Self; 23] = [
        Self::Vm,
        Self::PublicIp,
        Self::Volume,
        Self::Snapshot,
        Self::Template,
        Self::Project,
        Self::Network,
        Self::Vpc,
        Self::Cpu,
        Self::Memory,
        Self::PrimaryStorage,
        Self::SecondaryStorage,
        Self::Backup,
        Self::BackupStorage,
        Self::KeyPair,
        Self::AffinityGroup,
        Self::User,
        Self::Certificate,
        Self::Download,
        Self::PendingJob,
        Self::Account,
        Self::Subdomain,
        Self::ClusterState,
    ];

    /// Returns whether CloudStack lacks the type.
    pub const fn is_extension(self) -> bool {
        self as usize >= Self::KeyPair as usize
    }

    /// Returns the type's number in the API. Corral's own types start at 100, which leaves room for CloudStack's.
    pub const fn number(self) -> usize {
        if self.is_extension() { 100 + self as usize - Self::KeyPair as usize } else { self as usize }
    }

    const fn words(self) -> [&'static str; 2] {
        match self {
            Self::Vm => ["user_vm", "VMs"],
            Self::PublicIp => ["public_ip", "public addresses"],
            Self::Volume => ["volume", "volumes"],
            Self::Snapshot => ["snapshot", "snapshots"],
            Self::Template => ["template", "templates"],
            Self::Project => ["project", "projects"],
            Self::Network => ["network", "networks"],
            Self::Vpc => ["vpc", "VPCs"],
            Self::Cpu => ["cpu", "CPUs"],
            Self::Memory => ["memory", "memory"],
            Self::PrimaryStorage => ["primary_storage", "primary storage"],
            Self::SecondaryStorage => ["secondary_storage", "secondary storage"],
            Self::Backup => ["backup", "backups"],
            Self::BackupStorage => ["backup_storage", "backup storage"],
            Self::KeyPair => ["ssh_keypair", "SSH key pairs"],
            Self::AffinityGroup => ["affinity_group", "affinity groups"],
            Self::User => ["user", "users"],
            Self::Certificate => ["certificate", "certificates"],
            Self::Download => ["download", "volume downloads"],
            Self::PendingJob => ["pending_job", "pending jobs"],
            Self::Account => ["account", "accounts"],
            Self::Subdomain => ["subdomain", "subdomains"],
            Self::ClusterState => ["cluster_state", "cluster state"],
        }
    }

    /// Returns CloudStack's name for the type, which is also its stored name.
    pub const fn name(self) -> &'static str {
        self.words()[0]
    }

    /// Returns the name of the type in messages.
    pub const fn title(self) -> &'static str {
        self.words()[1]
    }

    /// Returns the factor from a limit to an amount. Limits on storage are in GiB, and amounts in MiB. Limits on the
    /// cluster state are in MiB, and amounts in bytes.
    pub const fn scale(self) -> u64 {
        match self {
            Self::PrimaryStorage | Self::SecondaryStorage | Self::BackupStorage => 1024,
            Self::ClusterState => 1 << 20,
            _ => 1,
        }
    }

    /// Formats an amount for a message, with its unit.
    pub fn show(self, amount: u64) -> String {
        match self {
            Self::Memory | Self::PrimaryStorage | Self::SecondaryStorage | Self::BackupStorage => {
                Mib(amount).to_string()
            }
            Self::ClusterState if amount.is_multiple_of(self.scale()) => {
                Mib(amount / self.scale()).to_string()
            }
            Self::ClusterState => format!("{} KiB", amount.div_ceil(1024)),
            _ => amount.to_string(),
        }
    }

    /// Returns the settings with the default limits of an account, of a domain and of a project.
    pub(super) fn defaults(self) -> [Option<&'static Setting<i64>>; 3] {
        use settings::*;
        let each = |account, domain, project| [Some(account), Some(domain), Some(project)];
        // The number of a domain's accounts and projects bounds these types, so a domain needs no default.
        let per_owner = |setting| [Some(setting), None, Some(setting)];
        match self {
            Self::Vm => each(&MAX_ACCOUNT_USER_VMS, &MAX_DOMAIN_USER_VMS, &MAX_PROJECT_USER_VMS),
            Self::PublicIp => each(&MAX_ACCOUNT_PUBLIC_IPS, &MAX_DOMAIN_PUBLIC_IPS, &MAX_PROJECT_PUBLIC_IPS),
            Self::Volume => each(&MAX_ACCOUNT_VOLUMES, &MAX_DOMAIN_VOLUMES, &MAX_PROJECT_VOLUMES),
            Self::Snapshot => each(&MAX_ACCOUNT_SNAPSHOTS, &MAX_DOMAIN_SNAPSHOTS, &MAX_PROJECT_SNAPSHOTS),
            Self::Template => each(&MAX_ACCOUNT_TEMPLATES, &MAX_DOMAIN_TEMPLATES, &MAX_PROJECT_TEMPLATES),
            Self::Network => each(&MAX_ACCOUNT_NETWORKS, &MAX_DOMAIN_NETWORKS, &MAX_PROJECT_NETWORKS),
            Self::Vpc => each(&MAX_ACCOUNT_VPCS, &MAX_DOMAIN_VPCS, &MAX_PROJECT_VPCS),
            Self::Cpu => each(&MAX_ACCOUNT_CPUS, &MAX_DOMAIN_CPUS, &MAX_PROJECT_CPUS),
            Self::Memory => each(&MAX_ACCOUNT_MEMORY, &MAX_DOMAIN_MEMORY, &MAX_PROJECT_MEMORY),
            Self::PrimaryStorage => {
                each(&MAX_ACCOUNT_PRIMARY_STORAGE, &MAX_DOMAIN_PRIMARY_STORAGE, &MAX_PROJECT_PRIMARY_STORAGE)
            }
            Self::SecondaryStorage => each(
                &MAX_ACCOUNT_SECONDARY_STORAGE,
                &MAX_DOMAIN_SECONDARY_STORAGE,
                &MAX_PROJECT_SECONDARY_STORAGE,
            ),
            Self::Backup => each(&MAX_ACCOUNT_BACKUPS, &MAX_DOMAIN_BACKUPS, &MAX_PROJECT_BACKUPS),
            Self::BackupStorage => {
                each(&MAX_ACCOUNT_BACKUP_STORAGE, &MAX_DOMAIN_BACKUP_STORAGE, &MAX_PROJECT_BACKUP_STORAGE)
            }
            Self::Project => [Some(&MAX_ACCOUNT_PROJECTS), Some(&MAX_DOMAIN_PROJECTS), None],
            Self::KeyPair => per_owner(&MAX_ACCOUNT_SSH_KEYPAIRS),
            Self::AffinityGroup => per_owner(&MAX_ACCOUNT_AFFINITY_GROUPS),
            Self::User => [Some(&MAX_ACCOUNT_USERS), None, None],
            Self::Certificate => per_owner(&MAX_ACCOUNT_CERTIFICATES),
            Self::Download => per_owner(&MAX_ACCOUNT_DOWNLOADS),
            Self::PendingJob => per_owner(&MAX_ACCOUNT_PENDING_JOBS),
            Self::ClusterState => per_owner(&MAX_ACCOUNT_CLUSTER_STATE),
            Self::Account => [None, Some(&MAX_DOMAIN_ACCOUNTS), None],
            Self::Subdomain => [None, Some(&MAX_DOMAIN_SUBDOMAINS), None],
        }
    }
}

/// An amount of each [`ResourceType`]. Memory and storage are in MiB, and the cluster state is in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amounts([u64; ResourceType::ALL.len()]);

impl Amounts {
    /// Creates amounts that are zero for all other types.
    pub fn new(amounts: &[(ResourceType, u64)]) -> Self {
        let mut all = Self::default();
        amounts.iter().for_each(|&(kind, amount)| all.0[kind as usize] = amount);
        all
    }

    /// Iterates over the types whose amount is not zero.
    pub fn kinds(self) -> impl Iterator<Item = ResourceType> {
        ResourceType::ALL.into_iter().filter(move |&kind| self[kind] > 0)
    }

    /// Returns by how much each amount exceeds that of `other`.
    pub(super) fn beyond(self, other: Self) -> Self {
        Self(core::array::from_fn(|index| self.0[index].saturating_sub(other.0[index])))
    }
}

impl Index<ResourceType> for Amounts {
    type Output = u64;

    fn index(&self, kind: ResourceType) -> &u64 {
        &self.0[kind as usize]
    }
}

impl AddAssign for Amounts {
    fn add_assign(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(own, more)| *own = own.saturating_add(more));
    }
}
