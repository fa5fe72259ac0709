//! The target of a job, which can be a resource of any kind.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::id::{ResourceId, VmId};
use crate::record::Record;

/// A command that jobs can run on one kind of resource. Usually implemented by an enum.
pub trait JobCommand: Record {
    /// The id type of the resource that the command acts on.
    type Target: ResourceId;
}

/// The kind and id of a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Target(Stored);

/// The serialized form of the resource that a job acts on. A VM is stored as `"vm": ID`, which all Corral
/// versions can read. Other kinds are stored as `"target": {"kind": KIND, "id": ID}`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Stored {
    #[serde(rename = "vm")]
    Vm(Uuid),
    #[serde(rename = "target")]
    Other { kind: String, id: Uuid },
}

impl Target {
    /// Creates the target for an id of any kind.
    pub fn new<Id: ResourceId>(id: Id) -> Self {
        let id = id.into();
        Self(if Id::KIND == VmId::KIND {
            Stored::Vm(id)
        } else {
            Stored::Other { kind: Id::KIND.into(), id }
        })
    }

    /// Returns the [`ResourceId::KIND`] of the resource.
    pub fn kind(&self) -> &str {
        match &self.0 {
            Stored::Vm(_) => VmId::KIND,
            Stored::Other { kind, .. } => kind,
        }
    }

    /// Returns the id without its kind.
    pub const fn uuid(&self) -> Uuid {
        let (Stored::Vm(id) | Stored::Other { id, .. }) = self.0;
        id
    }

    /// Returns the target's id as the typed id `Id`, or `None` if the target is a different kind of resource.
    pub fn id<Id: ResourceId>(&self) -> Option<Id> {
        (self.kind() == Id::KIND).then(|| self.uuid().into())
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.uuid())
    }
}
