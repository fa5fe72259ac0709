//! Runs the steps of a start that can fail, without changing a file or serving a client.

use std::sync::Arc;

use zabra_config::{BusyPort, Config, Endpoint};
use zabra_storage::{Disk, DryRunDisk};

use super::recovery::load_data;
use super::{StartError, ports};
use crate::memory;
use crate::state::conns::ClientPortKind;

/// Binds and closes the ports that a start needs, except those for which `is_taken_over` returns true. Must be called
/// inside a tokio runtime.
///
/// # Errors
/// Fails as a start would.
pub fn try_ports(config: &Config, is_taken_over: &dyn Fn(u16) -> bool) -> Result<(), StartError> {
    let mut config = config.clone();
    let Config { listen, metrics, admin, .. } = &mut config;
    for endpoint in [&mut listen.client, &mut listen.secure_client, &mut metrics.http, &mut metrics.https] {
        endpoint.take_if(|Endpoint { port, .. }| is_taken_over(*port));
    }
    admin.enabled &= admin.busy_port == BusyPort::Fatal && !is_taken_over(admin.listen.port);
    ports::bind_clients(&config, ClientPortKind::Plain)?;
    ports::bind_clients(&config, ClientPortKind::Secure)?;
    ports::bind_admin(&config.admin)?;
    ports::bind_metrics(&config.metrics)?;
    ports::bind_secure_metrics(&config.metrics).map(drop)
}

/// Recovers the data on `disk`. Returns whether it fits `memory_limit`, which is the limit in bytes of a cgroup without swap.
///
/// # Errors
/// Fails as a start would.
pub fn try_recovery(
    config: &Config,
    disk: DryRunDisk,
    memory_limit: Option<u64>,
) -> Result<bool, StartError> {
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let _data = load_data(config, &disk, |_, _| {})?;
    Ok(memory_limit.is_none_or(|limit| memory::load_fits(config, limit)))
}
