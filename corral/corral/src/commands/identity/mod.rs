//! The commands for accounts, users, domains and projects.

pub(crate) mod account;
pub(crate) mod domain;
pub(crate) mod project;
pub(crate) mod readmit;
mod removal;
pub(crate) mod user;
