//! The commands and features that a cloud has.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A command, as `listApis` describes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ApiCommand {
    pub name: String,
    pub description: String,
    pub isasync: bool,
    /// The other commands that return the same kind of object.
    pub related: String,
    pub params: Vec<ApiParameter>,
    pub response: Vec<ApiField>,
}

/// A parameter of a command.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ApiParameter {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub required: bool,
    pub description: String,
    pub length: u8,
    /// The command that lists the parameter's possible values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub related: Option<String>,
}

/// A field of a command's response, with CloudStack's name for its type.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ApiField {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
}

/// The features of a cloud.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Capabilities {
    pub cloudstackversion: String,
    pub securitygroupsenabled: bool,
    pub dynamicrolesenabled: bool,
    pub allowuserviewdestroyedvm: bool,
    pub allowuserexpungerecovervm: bool,
    pub defaultuipagesize: u8,
    pub kvmsnapshotenabled: bool,
    pub userpublictemplateenabled: bool,
    pub projectinviterequired: bool,
    pub allowusercreateprojects: bool,
    pub customdiskofferingminsize: u64,
    pub customdiskofferingmaxsize: u64,
    pub allowuserexpungerecovervolume: bool,
}

/// A hypervisor that the cloud supports.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Hypervisor {
    pub name: String,
}

/// A type of guest operating system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OsType {
    pub id: String,
    pub name: String,
    pub description: String,
    pub isuserdefined: bool,
}
