//! The operator commands of `zabra`. Each command has a module with its clap arguments and a `run` function.

#![allow(
    rustdoc::broken_intra_doc_links,
    rustdoc::invalid_html_tags,
    reason = "the doc comments of arguments are --help text, not Markdown"
)]

mod admin;
pub mod archive;
pub mod archive_settings;
pub mod ask;
pub mod bench;
pub mod connection_check;
pub mod data;
pub mod digest;
pub mod ensemble;
pub mod server_files;
pub mod status;
