//! The responses of Corral's CloudStack API, as types that the server and its clients share. This crate does no I/O.
//!
//! A type describes one resource: a row of a list, or the object that a command or its job returns. Fields have
//! CloudStack's names, and clients receive them in declaration order. Unknown values are omitted, because clients would
//! treat a `null` as a real value. IDs and addresses are strings, and times look like `2026-01-31T12:00:00+0000`. A field
//! whose name begins with `corral` is an extension to CloudStack's response.
//!
//! Deserialization ignores unknown fields and uses defaults for missing ones, so a client also reads the responses of
//! older and newer servers.
//!
//! `listApis` derives each field's type from the JSON schema. The schema keyword `cloudstackType` overrides it.

#![allow(missing_docs, reason = "CloudStack defines the fields, so only deviations and units have comments")]

mod address;
mod alert;
mod backup;
mod balancer;
mod certificate;
mod discovery;
mod event;
mod field_group;
mod finding;
mod host;
mod identity;
mod ipv6;
mod job;
mod metrics;
mod network;
mod offering;
mod project;
mod quorum;
mod quota;
mod rebalance;
mod recent_usage;
mod rule;
mod setting;
mod snapshot;
mod storage;
mod tag;
mod template;
mod topology;
mod upgrade;
mod vm;
mod vpc;

pub use address::{AddressAssociation, PublicAddress, PublicRange, StaticNat};
pub use alert::{Alert, AlertDelivery, AlertWebhook};
pub use backup::{
    Backup, BackupOffering, BackupProvider, BackupRepository, BackupSchedule, BackupVolume,
    DefaultBackupSchedule, ScheduleSettings, VmBackups,
};
pub use balancer::{
    HealthCheckPolicies, HealthCheckPolicy, LoadBalancer, LoadBalancerMember, LoadBalancerMemberAddresses,
};
pub use certificate::SslCert;
pub use discovery::{ApiCommand, ApiField, ApiParameter, Capabilities, Hypervisor, OsType};
pub use event::{Event, EventType};
pub use finding::{Readmission, RestoreFinding};
pub use host::{
    Bmc, Host, HostForMigration, HostHa, HostHaProvider, HostLocation, HostMaintenance, MaintenanceItem,
    ManagementServer, OutOfBandManagement,
};
pub use identity::{Account, Domain, Login, Owner, Role, SshKeyPair, User, UserKeys};
pub use ipv6::{Ipv6Prefix, Ipv6Route, NetworkIpv6, NicIpv6};
pub use job::{ErrorDetails, ErrorKind, ErrorResponse, Job, JobResult, Nothing, QueuedJob, Success};
pub use metrics::{
    ClusterMetrics, GroupUsage, HostMetrics, ManagementServerLoad, ManagementServerMetrics,
    StoragePoolMetrics, VirtualMachineMetrics, VmUsage, VolumeMetrics, ZoneMetrics,
};
pub use network::{
    Network, NetworkOffering, NetworkService, NetworkServiceProvider, Nic, Overlay, PhysicalNetwork, Router,
    RouterHost, SecondaryAddress, Tier, TrafficLimits,
};
pub use offering::{CUSTOM_OFFERING, DiskOffering, DiskRates, ServiceOffering};
pub use project::{Project, ProjectAccount, ProjectOwner};
pub use quorum::{Quorum, Voter};
pub use quota::{QuotaScope, Quotas, ResourceCount, ResourceLimit};
pub use rebalance::{HostLoad, RebalancePlan, RebalanceStep};
pub use recent_usage::{HostUsageHistory, UsageSample, VmUsageHistory, VmUsageSample};
pub use rule::{
    FirewallRule, PortForwardingRule, SecurityGroup, SecurityGroupRule, SecurityGroupSummary, Traffic,
};
pub use setting::{SecurityNotice, Setting, SettingChange};
pub use snapshot::{Snapshot, SnapshotPolicy, VmSnapshot, VmSnapshotPart, ZoneSummary};
pub use storage::{
    ReplacedDisk, ReplacedDisks, StoragePool, StoragePoolForMigration, StorageProvider, Volume,
    VolumeAttachment, VolumeDisk, VolumeDownload, VolumeJob,
};
pub use tag::Tag;
pub use template::{CatalogImage, Template};
pub use topology::{Capacity, Cluster, Pod, Zone, ZoneCapacity};
pub use upgrade::IsolationChange;
pub use vm::{
    AffinityGroup, AffinityGroupType, ConsoleEndpoint, ConsoleWebSocket, EarlierVm, UserData, VirtualMachine,
    VmDetails,
};
pub use vpc::{Acl, AclRule, Vpc, VpcOffering};
