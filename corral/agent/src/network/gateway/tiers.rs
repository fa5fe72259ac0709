//! Removes the processes and files of the tiers that a VPC's gateway no longer serves.

use std::fs;

use super::daemon::Home;
use super::plan::GatewayPlan;
use crate::error::Error;

/// Stops the DHCP and DNS servers of every tier that is not in `plan`, and deletes their files.
pub(super) async fn retire_unplanned(home: &Home, plan: &GatewayPlan) -> Result<(), Error> {
    let entries = fs::read_dir(&home.directory).map_err(Error::file("listing", &home.directory))?;
    let mut files: Vec<_> = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
    // The file by which a tier is recognized goes last, so that the next attempt finishes an interrupted removal.
    files.sort_by_key(|file| file.starts_with("dhcp") && file.ends_with(".conf"));
    for suffix in files.iter().filter_map(|file| file.strip_circumfix("dhcp", ".conf")) {
        if suffix.is_empty() || plan.inners.iter().any(|tier| tier.file("") == suffix) {
            continue;
        }
        for pid in ["dhcp", "dns"].iter().filter_map(|it| home.process(&format!("{it}{suffix}"), "dnsmasq")) {
            home.kill(pid, "dnsmasq").await?;
        }
        for path in files.iter().filter(|file| file.contains(suffix)).map(|file| home.directory.join(file)) {
            fs::remove_file(&path).map_err(Error::file("removing", &path))?;
        }
    }
    Ok(())
}
