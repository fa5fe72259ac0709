//! The operator commands of `zabra`. Each command has a module with its clap arguments and a `run` function.

#![allow(
    rustdoc::broken_intra_doc_links,
    rustdoc::invalid_html_tags,
    reason = "the doc comments of arguments are --help text, not Markdown"
)]

mod admin;
pub mod archive;
pub mod ask;
pub mod backup;
pub mod bench;
pub mod clients;
mod confirm;
pub mod connection_check;
pub mod console;
pub mod data;
mod diff;
pub mod digest;
pub mod ensemble;
mod health;
pub mod history;
mod http;
pub mod kubernetes;
mod large_node;
pub mod migrate;
mod progress;
pub mod reload;
mod remote;
pub mod restore;
mod restore_checks;
pub mod server_files;
mod size;
mod source;
pub mod status;
pub mod top;
pub mod when;
