//! Deletes an owner of resources: an account, a domain or a project.

use clap::Args;
use corral_daemon::Failure;

use crate::client::{Client, given};

#[derive(Debug, Args)]
pub(crate) struct Removal {
    /// Also deletes everything that it contains or owns, including VMs and their data. This cannot be undone
    #[arg(long)]
    delete_resources: bool,
}

impl Removal {
    /// Runs the API's `command` for the owner with this ID.
    pub(super) fn run(&self, client: &Client, command: &str, id: &str) -> Result<(), Failure> {
        let parameters = given(&[("id", Some(id)), ("cleanup", self.delete_resources.then_some("true"))]);
        client.wait(command, &parameters)
    }
}
