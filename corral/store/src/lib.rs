//! Stores Corral's cluster state in a ZooKeeper ensemble, with transactions and an in-memory cache.
//!
//! A [`Store`] commits [`Transaction`](corral_model::Transaction)s. A [`StateCache`] keeps a
//! [`World`](corral_model::World) in sync with the ensemble. [`control`] elects one of the processes that
//! call it to commit the decisions of `corral-planner`.
//!
//! This crate makes no decisions itself.

mod alerter;
mod backup;
mod cache;
mod clock;
mod control;
mod generation;
mod host_key;
mod login;
mod messages;
mod network_reader;
mod networks;
mod power;
mod publisher;
mod queries;
mod rekey;
mod replica;
mod restored;
mod restored_access;
mod sealer;
mod sealing;
mod stall;
mod statistics;
mod store;
mod time_zones;
mod voters;

pub use alerter::{Attempt, run_alerter};
pub use backup::StateBackup;
pub use cache::StateCache;
pub use clock::now_ms;
pub use control::control;
pub use generation::{Generation, PoolRights};
pub use host_key::HostKey;
pub use networks::{NetworkCache, NetworkRecords};
pub use power::{BmcAccess, PowerDriver, manage_power};
pub use publisher::publish_settings;
pub use rekey::{Rekey, StateKey};
pub use restored_access::{secure_restored_state, watch_for_restores};
pub use sealer::{OpenError, Sealer, hash_session, hash_token, provisional_api_keys};
pub use sealing::keep_secrets_sealed;
pub use statistics::ControllerStatistics;
pub use store::{Error, Store};
pub use voters::{VoterDriver, manage_voters};
