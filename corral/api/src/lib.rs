//! The CloudStack API of Corral: who asks, commands, answers.
//!
//! [`Api::router`] serves it. Start reading at `commands/mod.rs`: every command is in one of its tables, and what none of
//! them lists is refused. Nothing is kept here: every answer is made of the records in the ensemble, so any process can
//! give it.
//!
//! Never: talks to hypervisors, decides where machines go.

mod answer;
mod caller;
mod change;
mod checksum;
mod commands;
mod error;
mod lenient_base64;
mod objects;
mod parameters;
mod password;
mod public_key;
mod request;
mod server;
mod session;
mod signature;
mod user_data;
mod view;

#[doc(hidden)]
pub use commands::fuzz_commands;
pub use public_key::{KeyError, PublicKey, fingerprint};
pub use server::{Api, BODY_MAX, STALE, refusal};
pub use signature::sign;
