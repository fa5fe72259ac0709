//! The runtime of an ensemble member: the ports between servers, and the code that executes the outputs of
//! [`zabra_zab::Peer`].
//!
//! The peer is part of the serving state and makes all protocol decisions. [`driver`] feeds it inputs and
//! executes its outputs in order. Slow work is queued: network sends go to [`zabra_net::quorum`], and disk
//! writes go to the log thread ([`crate::disk::log_thread`]).

pub(crate) mod addresses;
mod age;
mod damage;
mod driver;
mod failover;
pub(crate) mod files;
pub(crate) mod founding;
pub(crate) mod host_names;
mod integrity;
pub(crate) mod lineage;
mod members;
pub(crate) mod namespaces;
mod options;
mod oracle;
mod replacement;
pub(crate) mod requests;
mod role_log;
mod start;
mod stopping;
mod sync_store;

pub(crate) use self::age::age_ms;
pub(crate) use self::damage::{report_damage, report_if_damaged};
pub(crate) use self::driver::{
    abandon_history, accept_loss, adopt_restored, handle_inputs, transfer_leadership,
};
pub(crate) use self::failover::TransferFailure;
pub(crate) use self::lineage::history_status;
pub(crate) use self::replacement::{replace_tree, swap_tree, vacate_tree};
pub(crate) use self::start::{begin, member, recent_limits};
pub(crate) use self::stopping::pass_on_log;
