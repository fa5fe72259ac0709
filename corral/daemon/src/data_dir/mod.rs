//! The daemon's own files in the data directory.

pub mod api_file;
