//! VMs start again in order after a power cut, or after `corral down`.

use corral_model::{
    Ending, EventKind, HostId, HostReport, Interruption, JobId, StartOrder, TargetState, Transaction, Vm,
    VmCommand, VmId, VmState, VolumeState, path,
};
use corral_planner::controller::alerts::{self, Timers};
use corral_planner::controller::obstacle;
use corral_planner::controller::start_order::{earlier_vms, explain_wait};

use crate::cloud::{Cloud, Fault};
use crate::disks::Rules;
use crate::reserve::{deploy, reserve};
use crate::simulation::ZONE;

const STOP: VmCommand = VmCommand::Stop { forced: false };
const START: VmCommand = VmCommand::Start { host: None };

impl Cloud {
    fn host_id(&self, number: usize) -> HostId {
        *self.hosts.keys().nth(number).unwrap()
    }

    fn run_on(&mut self, number: usize, has_ha: bool) -> VmId {
        let vm = self.create_vm(|vm| (vm.size.memory_mib, vm.restart) = (100, has_ha));
        self.submit(vm, &VmCommand::Deploy { start: true, host: Some(self.host_id(number)) });
        self.settle();
        vm
    }

    fn set_order(&mut self, vm: VmId, after: &[VmId], delay_s: u32) {
        let start_order = StartOrder { after: after.iter().copied().collect(), delay_s };
        let spec = Vm { start_order, ..self.world().vms.spec(vm).unwrap().record.clone() };
        self.commit(&Transaction::default().overwrite(path::vm(ZONE, vm), &spec));
    }

    fn cut_power(&mut self, number: usize) {
        self.hosts.values_mut().nth(number).unwrap().fail();
        self.partition_host(number);
    }

    fn reconnect(&mut self, number: usize) {
        let (host, session) = (self.host_id(number), self.rng.i64(1000..));
        self.hosts.get_mut(&host).unwrap().is_partitioned = false;
        self.open_session(corral_model::Agent::Host(host), session);
        self.run_for(20);
    }

    fn pass(&mut self, seconds: i64) {
        self.advance_time(seconds * 1000);
        self.run_for(20);
    }

    fn submit_for_down(&mut self, vm: VmId, command: &VmCommand) -> JobId {
        let mut job = self.new_job(vm, command);
        job.is_for_down = true;
        self.store_job(Transaction::default(), &job)
    }

    fn take_down(&mut self, vms: &[VmId]) {
        vms.iter().for_each(|&vm| _ = self.submit_for_down(vm, &STOP));
        self.settle();
    }

    fn is_resumable(&self, vm: VmId) -> bool {
        self.world().vms.status(vm).unwrap().interruption() == Some(Interruption::Down)
    }

    fn are_running<const N: usize>(&self, vms: [VmId; N]) -> [bool; N] {
        vms.map(|vm| !self.hosts_of(vm).is_empty())
    }

    fn why(&self, vm: VmId) -> String {
        obstacle(self.world(), vm, self.now_ms).unwrap_or_default()
    }

    /// Returns the summary of the alert of this kind, once its delays have passed.
    fn alert_of_kind(&mut self, kind: &str) -> Option<String> {
        let mut timers = Timers::default();
        for now_ms in [self.now_ms, self.now_ms + 61_000] {
            let plan = alerts::plan(self.world(), now_ms, &mut timers);
            self.commit_until_refused(&plan.transactions);
        }
        self.world().alerts.values().find(|it| it.kind == kind && it.is_active()).map(|it| it.summary.clone())
    }

    /// Changes a random VM's order, cuts the power of all hosts, or takes a step of `corral down` or its reversal.
    fn random_order_step(&mut self) {
        let vms: Vec<_> = self.world().vms.specs().map(|(id, _)| id).collect();
        let Some((&vm, &other)) = self.rng.choice(&vms).zip(self.rng.choice(&vms)) else { return };
        match self.rng.u8(0..8) {
            0..3 if earlier_vms(self.world(), vm, &[other].into()).is_ok() => {
                let delay_s = self.rng.u32(0..3);
                self.set_order(vm, &[other], delay_s);
            }
            0..4 => self.advance_time(100_000),
            4 => {
                self.hosts.values_mut().for_each(|host| host.fail());
                self.fault(Fault::PoolLosesPower);
            }
            5 => drop(self.submit_for_down(vm, &STOP)),
            _ => drop(self.submit_for_down(vm, &START)),
        }
    }
}

#[test]
fn power_cuts_restart_vms_with_and_without_ha_and_use_up_no_restarts() {
    for (pools, has_ha) in [(0, false), (0, true), (1, false), (1, true)] {
        let mut cloud = Cloud::with_pools(1, 1, pools, Rules::ALL);
        let vm = cloud.run_on(0, has_ha);
        for _ in 0..6 {
            cloud.cut_power(0);
            cloud.settle();
            let allocation = cloud.world().vms.status(vm).unwrap();
            assert_eq!((cloud.are_running([vm]), allocation.failures), ([true], 0));
            let event = allocation.history.iter().last().unwrap();
            assert_eq!(
                (event.kind, &*event.text),
                (EventKind::Restarted, "its host lost power or was reset")
            );
        }
    }
}

#[test]
fn vm_that_its_user_its_guest_or_a_crash_has_stopped_stays_off() {
    for fault in [None, Some(Fault::GuestShutsDown), Some(Fault::GuestCrashes)] {
        let mut cloud = Cloud::new(1, 1);
        let vm = cloud.run_on(0, false);
        match fault {
            Some(fault) => cloud.fault(fault),
            None => drop(cloud.submit(vm, &STOP)),
        }
        cloud.step_agents(true);
        cloud.cut_power(0);
        cloud.settle();
        assert_eq!(VmState::of(cloud.world(), vm), VmState::Stopped);
    }
}

#[test]
fn restarted_agent_and_report_of_the_previous_release_prove_no_reboot() {
    for is_upgrade in [false, true] {
        let mut cloud = Cloud::new(1, 1);
        let (vm, host) = (cloud.run_on(0, false), cloud.host_id(0));
        cloud.hosts.get_mut(&host).unwrap().running.clear();
        cloud.fault(Fault::AgentRestarts);
        if is_upgrade {
            let old = HostReport { boot: None, ..cloud.world().hosts.status(host).unwrap().record.clone() };
            cloud.commit(&Transaction::default().overwrite(path::report(ZONE, host), &old));
        }
        cloud.settle();
        assert_eq!(VmState::of(cloud.world(), vm), VmState::Stopped);
    }
}

#[test]
fn pooled_vm_without_ha_starts_only_when_its_own_host_is_back_from_a_reboot() {
    for (has_rebooted, is_stopped_by_user) in [(true, false), (true, true), (false, false)] {
        let mut cloud = Cloud::with_pools(1, 2, 1, Rules::ALL);
        let vm = cloud.run_on(0, false);
        if has_rebooted {
            cloud.cut_power(0)
        } else {
            cloud.partition_host(0)
        }
        cloud.pass(3600);
        assert_eq!(VmState::of(cloud.world(), vm), VmState::Stopped);
        assert!(cloud.why(vm).contains("starts again if its host returns"), "{}", cloud.why(vm));
        assert_eq!(
            explain_wait(cloud.world(), vm, cloud.now_ms),
            Some(cloud.why(vm)),
            "the owner is told too"
        );
        if is_stopped_by_user {
            cloud.submit(vm, &STOP);
        }
        cloud.run_for(5);
        cloud.settle();
        let returns = has_rebooted && !is_stopped_by_user;
        assert_eq!(cloud.hosts_of(vm), Vec::from_iter(returns.then_some(0)));
        // A later reboot finds the VM stopped.
        cloud.cut_power(0);
        cloud.settle();
        assert_eq!(cloud.are_running([vm]), [returns]);
    }
}

#[test]
fn guest_that_shut_down_without_a_quorum_stays_off_when_its_host_returns_late() {
    let mut cloud = Cloud::with_pools(1, 2, 1, Rules::ALL);
    let (vm, host) = (cloud.run_on(0, false), cloud.host_id(0));
    let epoch = cloud.world().vms.status(vm).unwrap().epoch;
    cloud.cut_power(0);
    // The agent reads this from its disk.
    cloud.hosts.get_mut(&host).unwrap().endings.insert(vm, (epoch, Ending::ShutDown));
    cloud.pass(3600);
    cloud.settle();
    assert_eq!(VmState::of(cloud.world(), vm), VmState::Stopped);
}

#[test]
fn guest_that_shut_down_stays_off_if_its_disk_is_closed_or_its_host_is_lost() {
    for is_closed in [true, false] {
        let mut cloud = Cloud::with_pools(1, 2, 1, Rules::ALL);
        let (vm, host) = (cloud.run_on(0, true), cloud.host_id(0));
        let epoch = cloud.world().vms.status(vm).unwrap().epoch;
        let model = cloud.hosts.get_mut(&host).unwrap();
        model.running.clear();
        model.endings.insert(vm, (epoch, Ending::ShutDown));
        cloud.step_agents(true);
        if is_closed {
            let (pool, mut report) =
                cloud.world().pools.statuses().map(|(id, it)| (id, it.record.clone())).next().unwrap();
            report
                .volumes
                .values_mut()
                .for_each(|it| (it.promise.host, it.state) = (None, VolumeState::Closed));
            cloud.commit(&Transaction::default().overwrite(path::pool_report(ZONE, pool), &report));
        } else {
            cloud.partition_host(0);
        }
        cloud.run_for(20);
        cloud.settle();
        assert_eq!(VmState::of(cloud.world(), vm), VmState::Stopped, "{is_closed}");
    }
}

/// Returns a database, an application and a proxy, which start in that order on three hosts that have lost power.
fn chain_after_a_power_cut(delay_s: u32) -> (Cloud, [VmId; 3]) {
    let mut cloud = Cloud::new(1, 3);
    let [db, app, proxy] = [0, 1, 2].map(|number| cloud.run_on(number, false));
    cloud.set_order(app, &[db], delay_s);
    cloud.set_order(proxy, &[app], delay_s);
    (0..3).for_each(|number| cloud.cut_power(number));
    cloud.reconnect(2);
    cloud.reconnect(1);
    (cloud, [db, app, proxy])
}

#[test]
fn vms_wait_for_earlier_ones_and_then_for_their_delay() {
    let (mut cloud, vms) = chain_after_a_power_cut(400);
    cloud.pass(299);
    assert_eq!(cloud.are_running(vms), [false; 3], "the last report of the absent host does not count");
    let why = cloud.why(vms[1]);
    assert!(why.contains("starts after vm-1, and waits at most another 1 second "), "{why}");
    cloud.reconnect(0);
    cloud.pass(399);
    assert_eq!(cloud.are_running(vms), [true, false, false]);
    assert!(cloud.why(vms[1]).contains("in 1 second, after its start delay"), "{}", cloud.why(vms[1]));
    cloud.pass(1);
    cloud.pass(399);
    assert_eq!(cloud.are_running(vms), [true, true, false]);
    cloud.pass(1);
    assert_eq!(cloud.are_running(vms), [true; 3]);
    assert!(cloud.world().vms.statuses().all(|(_, it)| it.pending_start.is_none()));
    assert_eq!(cloud.alert_of_kind("start-order-missed"), None);
}

#[test]
fn absent_vm_delays_the_next_one_until_the_timeout_and_raises_an_alert() {
    let (mut cloud, vms) = chain_after_a_power_cut(10);
    cloud.pass(300);
    cloud.pass(10);
    assert_eq!(cloud.are_running(vms), [false, true, false], "the rest of the order holds");
    cloud.pass(10);
    assert_eq!(cloud.are_running(vms), [false, true, true]);
    let alert = cloud.alert_of_kind("start-order-missed").unwrap();
    assert!(alert.contains("VM vm-1 did not come up") && alert.contains("1 VM (vm-2)"), "{alert}");
    cloud.reconnect(0);
    cloud.submit(vms[0], &STOP);
    cloud.settle();
    assert_eq!(cloud.alert_of_kind("start-order-missed"), None);
}

#[test]
fn second_power_cut_and_a_clock_that_is_set_back_begin_the_wait_again() {
    let (mut cloud, vms) = chain_after_a_power_cut(0);
    cloud.cut_power(1);
    cloud.advance_time(86_400_000);
    cloud.reconnect(1);
    assert_eq!(cloud.are_running([vms[1]]), [false]);
    cloud.pass(-10 * 86_400);
    cloud.pass(300);
    assert_eq!(cloud.are_running([vms[1]]), [true]);
}

#[test]
fn waiting_vm_can_be_started_stopped_and_deleted_and_a_deleted_one_delays_nobody() {
    let destroy = |expunge| VmCommand::Destroy { expunge };
    for (command, running) in [
        (START, [false, true, true]),
        (STOP, [false; 3]),
        (destroy(false), [false, false, true]),
        (destroy(true), [false, false, true]),
    ] {
        let (mut cloud, vms) = chain_after_a_power_cut(0);
        let job = cloud.submit(vms[1], &command);
        cloud.run_for(30);
        assert_eq!((cloud.failure(job), cloud.are_running(vms)), (None, running), "{command:?}");
    }
}

#[test]
fn order_delays_no_failover() {
    // With `has_returned`, the VM is already waiting for its turn when its host fails again.
    for has_returned in [false, true] {
        let mut cloud = Cloud::with_pools(1, 2, 1, Rules::ALL);
        let (db, app) = (cloud.run_on(1, true), cloud.run_on(0, true));
        cloud.set_order(app, &[db], 3600);
        cloud.submit(db, &STOP);
        cloud.settle();
        cloud.cut_power(0);
        if has_returned {
            cloud.reconnect(0);
            assert_eq!(cloud.are_running([app]), [false]);
            cloud.cut_power(0);
        }
        cloud.run_for(20);
        assert_eq!(cloud.hosts_of(app), [1]);
    }
}

#[test]
fn resume_starts_in_order_only_what_down_has_stopped() {
    for pools in [0, 1] {
        let mut cloud = Cloud::with_pools(1, 2, pools, Rules::ALL);
        let vms @ [db, app, before, since] = [0, 1, 0, 1].map(|number| cloud.run_on(number, false));
        cloud.set_order(app, &[db], 0);
        cloud.submit(before, &STOP);
        vms.into_iter().for_each(|vm| _ = cloud.submit_for_down(vm, &STOP));
        cloud.submit(since, &STOP);
        cloud.settle();
        (0..2).for_each(|number| cloud.cut_power(number));
        cloud.settle();
        assert_eq!(cloud.are_running(vms), [false; 4], "a reboot undoes no `corral down`");

        let jobs = [app, before, since].map(|vm| cloud.submit_for_down(vm, &START));
        cloud.run_for(20);
        assert_eq!(cloud.are_running(vms), [false; 4]);
        cloud.submit_for_down(db, &START);
        cloud.run_for(30);
        assert_eq!(cloud.are_running(vms), [true, true, false, false]);
        assert_eq!(jobs.map(|job| cloud.failure(job).is_none()), [true, false, false]);
    }
}

#[test]
fn resume_stays_out_of_the_reserve() {
    let mut cloud = Cloud::with_pools(1, 2, 1, Rules::ALL);
    reserve(&mut cloud, "1");
    let vms = [(); 4].map(|()| deploy(&mut cloud, 300, true).0);
    cloud.take_down(&vms);
    cloud.cut_power(1);
    let jobs = vms.map(|vm| cloud.submit_for_down(vm, &START));
    cloud.pass(60);
    assert!(cloud.why(vms[0]).contains("ha.reserve.hosts"), "{}", cloud.why(vms[0]));
    cloud.settle();
    assert_eq!(
        jobs.map(|job| cloud.failure(job).is_none()),
        [true; 4],
        "a full cloud waits for its late host"
    );

    cloud.take_down(&vms[..1]);
    assert_eq!(deploy(&mut cloud, 300, true).1, None);
    let job = cloud.submit_for_down(vms[0], &START);
    cloud.run_for(20);
    assert!(cloud.failure(job).unwrap().text.contains("ha.reserve.hosts") && cloud.is_resumable(vms[0]));
}

#[test]
fn resume_on_a_host_in_maintenance_fails_and_lets_the_drain_end() {
    let mut cloud = Cloud::new(1, 3);
    let (vm, host) = (cloud.run_on(0, false), cloud.host_id(0));
    cloud.take_down(&[vm]);
    cloud.cut_power(2);
    let (drain, resume) = (cloud.drain(host), cloud.submit_for_down(vm, &START));
    cloud.run_for(20);
    assert!(cloud.failure(resume).unwrap().text.contains("maintenance") && cloud.is_resumable(vm));
    assert_eq!((cloud.failure(drain), cloud.obstacles(host)), (None, String::new()));
    cloud.bring_back(host);
    cloud.submit_for_down(vm, &START);
    cloud.run_for(20);
    assert_eq!(cloud.are_running([vm]), [true]);
}

#[test]
fn resume_waits_for_an_absent_host_until_the_timeout() {
    for returns in [true, false] {
        let mut cloud = Cloud::new(1, 2);
        let vm = cloud.run_on(0, false);
        cloud.take_down(&[vm]);
        cloud.cut_power(0);
        let job = cloud.submit_for_down(vm, &START);
        cloud.run_for(5);
        cloud.pass(299);
        assert!(cloud.world().jobs[&job].outcome.is_none());
        if returns {
            cloud.reconnect(0);
        }
        cloud.pass(1);
        assert_eq!((cloud.failure(job).is_none(), cloud.is_resumable(vm)), (returns, !returns));
    }
}

#[test]
fn waiting_resume_blocks_no_deletion() {
    let mut cloud = Cloud::new(1, 1);
    let vm = cloud.run_on(0, false);
    cloud.set_order(vm, &[], 3600);
    cloud.submit_for_down(vm, &STOP);
    cloud.submit_for_down(vm, &START);
    cloud.run_for(20);
    assert_eq!(cloud.world().vms.status(vm).unwrap().wanted, TargetState::Running);
    cloud.submit(vm, &VmCommand::Destroy { expunge: true });
    cloud.run_for(20);
    assert_eq!(cloud.nodes_about(vm), 0);
}

#[test]
fn vm_waits_for_a_storage_host_that_boots_later() {
    let mut cloud = Cloud::with_pools(1, 1, 1, Rules::ALL);
    let vm = cloud.run_on(0, false);
    cloud.fault(Fault::PoolLosesPower);
    cloud.fault(Fault::PoolPartitioned);
    cloud.cut_power(0);
    cloud.reconnect(0);
    cloud.pass(3600);
    assert!(cloud.why(vm).contains("its disk is in storage pool s0"), "{}", cloud.why(vm));
    cloud.settle();
    assert_eq!((cloud.are_running([vm]), cloud.world().vms.status(vm).unwrap().failures), ([true], 0));
}

#[test]
fn vm_waits_for_the_file_system_of_its_disk_and_raises_an_alert() {
    let mut cloud = Cloud::new(1, 1);
    let (vm, host) = (cloud.run_on(0, true), cloud.host_id(0));
    cloud.hosts.get_mut(&host).unwrap().fail();
    cloud.step_agents(true);
    let mut report = cloud.world().hosts.status(host).unwrap().record.clone();
    report.missing_mount = Some("/disks".into());
    cloud.commit(&Transaction::default().overwrite(path::report(ZONE, host), &report));
    assert!(!cloud.control());
    let alert = cloud.alert_of_kind("vm-start-blocked").unwrap();
    assert!(
        alert.contains("(vm-1) cannot start again on host h0") && alert.contains("not mounted"),
        "{alert}"
    );
    cloud.settle();
    assert_eq!((cloud.are_running([vm]), cloud.alert_of_kind("vm-start-blocked")), ([true], None));
}

#[test]
fn cycle_is_found_with_its_vms() {
    let (cloud, [db, app, proxy]) = chain_after_a_power_cut(0);
    let earlier = |vm, after| earlier_vms(cloud.world(), vm, &[after].into());
    assert_eq!(earlier(db, proxy), Err(vec![db, proxy, app, db]));
    assert_eq!(earlier(db, db), Err(vec![db, db]));
    assert_eq!(earlier(proxy, app), Ok([db, app].into()));
}

/// `Cloud::check` asserts after each step that no disk has two writers.
// Test tags: slow
#[test]
fn power_cuts_orders_and_resumes_give_no_disk_two_writers() {
    let with_outages = |cloud: &mut Cloud| match cloud.rng.u8(0..6) {
        0 => cloud.random_order_step(),
        _ => crate::random_step_with_outages(cloud),
    };
    let with_local_disks = |cloud: &mut Cloud| match cloud.rng.u8(0..6) {
        0 => cloud.random_order_step(),
        _ => crate::random_step(cloud),
    };
    let mut restarts = 0;
    for seed in 0..zabra_testkit::rounds(60) as u64 {
        let (mut cloud, step): (_, fn(&mut Cloud)) = match seed % 3 {
            0 => (Cloud::new(seed, 3), with_local_disks),
            _ => (crate::busy_cloud(seed, Rules::ALL), with_outages),
        };
        crate::simulate(&mut cloud, seed, step);
        assert_eq!(cloud.runs_twice(), None, "seed {seed}");
        let events = cloud.world().vms.statuses().flat_map(|(_, it)| it.record.history.iter());
        restarts += events.filter(|it| it.text.contains("lost power")).count();
    }
    assert!(restarts > 0, "no VM started after a power cut");
}
