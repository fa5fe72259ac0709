//! The procedures that are used: their numbers, what they take and what they give.

use crate::connection::Connection;
use crate::xdr::{Decoder, Encoder};
use crate::{Error, Refusal};

/// Numbers of procedures. They never change: old clients work with every newer daemon.
pub(crate) mod number {
    pub(crate) const OPEN: i32 = 1;
    pub(crate) const GET_VERSION: i32 = 4;
    pub(crate) const NODE_GET_INFO: i32 = 6;
    pub(crate) const DOMAIN_CREATE_XML: i32 = 10;
    pub(crate) const DOMAIN_DESTROY: i32 = 12;
    pub(crate) const DOMAIN_GET_XML_DESC: i32 = 14;
    pub(crate) const DOMAIN_LOOKUP_BY_UUID: i32 = 24;
    pub(crate) const DOMAIN_RESUME: i32 = 28;
    pub(crate) const DOMAIN_SHUTDOWN: i32 = 33;
    pub(crate) const NETWORK_CREATE_XML: i32 = 40;
    pub(crate) const NETWORK_DESTROY: i32 = 42;
    pub(crate) const NETWORK_GET_XML_DESC: i32 = 43;
    pub(crate) const NETWORK_LOOKUP_BY_NAME: i32 = 46;
    pub(crate) const SUPPORTS_FEATURE: i32 = 60;
    pub(crate) const AUTH_LIST: i32 = 66;
    pub(crate) const AUTH_POLKIT: i32 = 70;
    pub(crate) const DOMAIN_EVENTS_REGISTER: i32 = 105;
    pub(crate) const DOMAIN_EVENT_LIFECYCLE: i32 = 107;
    pub(crate) const NETWORK_IS_ACTIVE: i32 = 152;
    pub(crate) const NETWORK_IS_PERSISTENT: i32 = 153;
    pub(crate) const DOMAIN_ABORT_JOB: i32 = 164;
    pub(crate) const NWFILTER_DEFINE_XML: i32 = 180;
    pub(crate) const DOMAIN_GET_STATE: i32 = 212;
    pub(crate) const LIST_ALL_DOMAINS: i32 = 273;
    pub(crate) const NETWORK_UPDATE: i32 = 291;
    pub(crate) const MIGRATE_BEGIN: i32 = 302;
    pub(crate) const MIGRATE_PREPARE: i32 = 303;
    pub(crate) const MIGRATE_PERFORM: i32 = 305;
    pub(crate) const MIGRATE_FINISH: i32 = 306;
    pub(crate) const MIGRATE_CONFIRM: i32 = 307;
    pub(crate) const GET_ALL_DOMAIN_STATS: i32 = 344;
}

/// `VIR_CONNECT_LIST_DOMAINS_ACTIVE`.
const ACTIVE: u32 = 1;
/// `VIR_CONNECT_LIST_DOMAINS_RUNNING`.
const UNPAUSED: u32 = 16;
/// `VIR_DOMAIN_PAUSED`.
const PAUSED: i32 = 3;

/// A domain: a virtual machine, in libvirt's words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain {
    /// Its name.
    pub name: String,
    /// Its UUID.
    pub uuid: [u8; 16],
    /// Its number while it runs, -1 otherwise.
    pub id: i32,
}

/// Why a domain stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// A disk could not be written or read.
    Disk,
    /// Its memory is being sent or received, or was sent and nobody has said what became of that.
    Migration,
    /// Somebody asked for it, or anything else.
    Other,
}

/// What the machine has on which the daemon runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// Memory in KiB.
    pub memory_kib: u64,
    /// Processors.
    pub cpus: u32,
    /// Their speed in MHz; 0 where nobody knows.
    pub mhz: u32,
}

impl Connection {
    /// The hypervisor's version: major, minor and release as `major * 1,000,000 + minor * 1,000 + release`.
    ///
    /// # Errors
    /// The daemon refuses, or the connection breaks.
    pub async fn version(&self) -> Result<u64, Error> {
        let answer = self.call(number::GET_VERSION, Encoder::default()).await?;
        Decoder::new(&answer).hyper()
    }

    /// What the machine has on which the daemon runs.
    ///
    /// # Errors
    /// As [`version`](Self::version).
    pub async fn node_info(&self) -> Result<NodeInfo, Error> {
        let answer = self.call(number::NODE_GET_INFO, Encoder::default()).await?;
        let mut answer = Decoder::new(&answer);
        // The processor's name: 32 characters, each as long as a number.
        let _model = answer.array::<128>()?;
        let memory_kib = answer.hyper()?;
        Ok(NodeInfo { memory_kib, cpus: answer.uint()?, mhz: answer.uint()? })
    }

    /// All domains that run, paused ones included.
    ///
    /// # Errors
    /// As [`version`](Self::version).
    pub async fn running_domains(&self) -> Result<Vec<Domain>, Error> {
        let answer = self.call(number::LIST_ALL_DOMAINS, Encoder::default().int(1).uint(ACTIVE)).await?;
        Decoder::new(&answer).list(domain)
    }

    /// The domains whose processors run.
    ///
    /// # Errors
    /// As [`version`](Self::version).
    pub async fn unpaused_domains(&self) -> Result<Vec<Domain>, Error> {
        let answer = self.call(number::LIST_ALL_DOMAINS, Encoder::default().int(1).uint(UNPAUSED)).await?;
        Decoder::new(&answer).list(domain)
    }

    /// The domain with this UUID, if it runs or is paused. Unlike a list, this does not wait for other domains.
    ///
    /// # Errors
    /// As [`version`](Self::version).
    pub async fn running_domain(&self, uuid: &[u8; 16]) -> Result<Option<Domain>, Error> {
        match self.call(number::DOMAIN_LOOKUP_BY_UUID, Encoder::default().fixed(uuid)).await {
            Ok(answer) => Ok(Some(domain(&mut Decoder::new(&answer))?).filter(|domain| domain.id >= 0)),
            Err(error) if error.is(Refusal::NO_DOMAIN) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The XML that describes a domain.
    ///
    /// # Errors
    /// As [`version`](Self::version); [`Refusal::NO_DOMAIN`] when it is gone.
    pub async fn describe(&self, domain: &Domain) -> Result<String, Error> {
        let answer = self.call(number::DOMAIN_GET_XML_DESC, named(domain).uint(0)).await?;
        Decoder::new(&answer).string()
    }

    /// Starts a domain that the daemon forgets when it ends. This call has no timeout.
    ///
    /// # Errors
    /// As [`version`](Self::version). After [`Error::Closed`] it may run.
    pub async fn create(&self, xml: &str) -> Result<Domain, Error> {
        let answer = self
            .call_without_timeout(number::DOMAIN_CREATE_XML, Encoder::default().string(xml).int(0))
            .await?;
        domain(&mut Decoder::new(&answer))
    }

    /// Why a domain stands still, if it does.
    ///
    /// # Errors
    /// As [`describe`](Self::describe).
    pub async fn pause(&self, domain: &Domain) -> Result<Option<Pause>, Error> {
        let answer = self.call(number::DOMAIN_GET_STATE, named(domain).uint(0)).await?;
        let mut answer = Decoder::new(&answer);
        Ok(match (answer.int()?, answer.int()?) {
            (PAUSED, 2) => Some(Pause::Migration),
            (PAUSED, 5) => Some(Pause::Disk),
            (PAUSED, _) => Some(Pause::Other),
            _ => None,
        })
    }

    /// Lets a paused domain go on. This call has no timeout.
    ///
    /// # Errors
    /// As [`describe`](Self::describe).
    pub async fn resume(&self, domain: &Domain) -> Result<(), Error> {
        self.call_without_timeout(number::DOMAIN_RESUME, named(domain)).await.map(drop)
    }

    /// Presses a domain's power button. A guest that does not listen, or not yet, goes on. This call has no timeout.
    ///
    /// # Errors
    /// As [`describe`](Self::describe).
    pub async fn shut_down(&self, domain: &Domain) -> Result<(), Error> {
        self.call_without_timeout(number::DOMAIN_SHUTDOWN, named(domain)).await.map(drop)
    }

    /// Ends a domain at once. When this returns it is gone. This call has no timeout.
    ///
    /// # Errors
    /// As [`describe`](Self::describe).
    pub async fn destroy(&self, domain: &Domain) -> Result<(), Error> {
        self.call_without_timeout(number::DOMAIN_DESTROY, named(domain)).await.map(drop)
    }
}

pub(crate) fn named(domain: &Domain) -> Encoder {
    Encoder::default().string(&domain.name).fixed(&domain.uuid).int(domain.id)
}

pub(crate) fn domain(from: &mut Decoder<'_>) -> Result<Domain, Error> {
    Ok(Domain { name: from.string()?, uuid: from.array()?, id: from.int()? })
}
