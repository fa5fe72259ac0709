//! Code that the commands of `zabra` and `corral` share: exit codes, terminal output, output files, client settings, and finding the servers to connect to.

pub mod aliases;
pub mod client_configuration;
pub mod credentials;
pub mod duration;
pub mod escape;
pub mod exit;
pub mod export;
pub mod java_time;
pub mod local_ensemble;
pub mod log;
pub mod man_pages;
pub mod output_file;
pub mod quorum;
pub mod screen;
pub mod signals;
pub mod stdio;
pub mod suggest;
pub mod table;
pub mod target;
