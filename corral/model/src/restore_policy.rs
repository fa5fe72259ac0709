//! The policies that say what happens to a table when the cluster state is restored from a backup.
//!
//! Each table of [`World`](crate::World) names one. A policy other than [`Backup`] compiles only if the step that carries
//! it out has code for that table.

/// The backup's records apply.
#[derive(Clone, Copy, Debug)]
pub enum Backup {}

/// The records follow what the hosts report. See [`FollowHosts`].
#[derive(Clone, Copy, Debug)]
pub enum Hosts {}

/// The records grant access, which is suspended until an administrator confirms it. See [`SuspendAccess`].
#[derive(Clone, Copy, Debug)]
pub enum Suspend {}

/// The records grant short-lived access, and end with the restore. See [`DropRecords`].
#[derive(Clone, Copy, Debug)]
pub enum Drop {}

/// The code for the table of `R` under the policy [`Hosts`].
pub trait FollowHosts<R> {
    /// Changes the restored records to match the hosts' reports.
    fn follow_hosts(&mut self);
}

/// The code for the table of `R` under the policy [`Suspend`].
pub trait SuspendAccess<R> {
    /// Suspends the access that the restored records grant.
    fn suspend_access(&mut self);
}

/// The code for the table of `R` under the policy [`Drop`].
pub trait DropRecords<R> {
    /// Ends the restored records.
    fn drop_records(&mut self);
}

/// A policy's part in the step that runs before the API serves a restored state.
pub trait BeforeServing<R, F> {
    /// Calls the code of `step` for the table of `R`, if the policy needs any.
    fn run(_step: &mut F) {}
}

impl<R, F> BeforeServing<R, F> for Backup {}
impl<R, F> BeforeServing<R, F> for Hosts {}

impl<R, F: SuspendAccess<R>> BeforeServing<R, F> for Suspend {
    fn run(step: &mut F) {
        step.suspend_access();
    }
}

impl<R, F: DropRecords<R>> BeforeServing<R, F> for Drop {
    fn run(step: &mut F) {
        step.drop_records();
    }
}

/// A policy's part in the step that the controller runs when hosts report.
pub trait AfterReports<R, F> {
    /// Calls the code of `step` for the table of `R`, if the policy needs any.
    fn run(_step: &mut F) {}
}

impl<R, F> AfterReports<R, F> for Backup {}
impl<R, F> AfterReports<R, F> for Suspend {}
impl<R, F> AfterReports<R, F> for Drop {}

impl<R, F: FollowHosts<R>> AfterReports<R, F> for Hosts {
    fn run(step: &mut F) {
        step.follow_hosts();
    }
}
