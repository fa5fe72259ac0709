//! Tests of power fencing: when a silent host is powered off, when it is spared, and what a BMC's answers prove.

use std::net::SocketAddr;

use corral_model::settings::{self, Definition};
use corral_model::{
    Agent, Bmc, HostId, JobId, Member, PowerAction, PowerCommand, PowerSpec, PowerState, Resource as _,
    Scope, Secret, Timeline, Transaction, VmCommand, VmId, VmState, path,
};
use corral_planner::controller;
use corral_planner::power::{
    Clock, Guards, HaState, Hold, Outcome, PowerWork, PowerWorkKind, Scheduler, ha_state,
};

use crate::cloud::Cloud;
use crate::disks::Rules;
use crate::simulation::ZONE;

/// The default of `host.ha.fence.delay`.
const DELAY_MS: i64 = 30_000;

const ON: Outcome = Outcome { refusal: None, read: Ok(PowerState::On) };
const OFF: Outcome = Outcome { refusal: None, read: Ok(PowerState::Off) };

fn host(number: u8) -> HostId {
    HostId::from_bytes([number + 10; 16])
}

/// A cloud in which every host has a BMC and HA.
struct Rig {
    cloud: Cloud,
    scheduler: Scheduler,
}

impl Rig {
    fn new(hosts: u8, pools: u8) -> Self {
        let mut rig =
            Self { cloud: Cloud::with_pools(1, hosts, pools, Rules::ALL), scheduler: Scheduler::default() };
        for number in 0..hosts {
            let bmc = Bmc {
                address: format!("bmc{number}"),
                port: 623,
                user: "a".into(),
                password: Secret::default(),
            };
            let spec =
                PowerSpec { bmc: Some(bmc), is_enabled: true, is_ha_enabled: true, ..PowerSpec::default() };
            rig.commit(&Transaction::default().create(PowerSpec::path(ZONE, host(number)), &spec));
        }
        rig.cloud.run_for(3);
        rig
    }

    fn commit(&mut self, transaction: &Transaction) {
        self.cloud.ensemble.commit(transaction).unwrap();
    }

    fn set(&mut self, setting: &Definition, value: &str) {
        self.commit(&settings::store(self.cloud.world(), ZONE, setting, Scope::Cloud, Some(value)));
    }

    fn change_spec(&mut self, number: u8, change: impl FnOnce(&mut PowerSpec)) {
        let known = self.cloud.world().power.spec(host(number)).unwrap().clone();
        let mut spec = known.record.clone();
        change(&mut spec);
        self.commit(&Transaction::default().set(PowerSpec::path(ZONE, host(number)), &known, &spec));
    }

    /// Gives the first `count` hosts a server of the embedded ensemble. Only the `connected` ones have a session.
    fn add_servers(&mut self, count: u8, connected: &[u8]) {
        let ensemble: Vec<_> = (0..count).map(|number| SocketAddr::from(([127, 0, 0, number], 1))).collect();
        for number in 0..count {
            let address = Some(ensemble[usize::from(number)]);
            let member = Member { address, ensemble: ensemble.clone(), ..Member::default() };
            self.commit(&Transaction::default().create(Member::path(ZONE, host(number)), &member));
        }
        for &number in connected {
            self.commit(&Transaction::default().create(path::member_alive(ZONE, host(number)), &0));
        }
    }

    fn deploy_on(&mut self, number: u8) -> VmId {
        let vm = self.cloud.create_vm(|vm| vm.restart = true);
        self.cloud.submit(vm, &VmCommand::Deploy { start: true, host: Some(host(number)) });
        self.cloud.run_for(10);
        assert_eq!(VmState::of(self.cloud.world(), vm), VmState::Running);
        vm
    }

    fn submit(&mut self, number: u8, power_action: PowerAction) -> JobId {
        self.cloud.submit(host(number), &PowerCommand { power_action, timeout_s: 5, state: None })
    }

    fn clock(&self) -> Clock {
        Clock { now_ms: self.cloud.now_ms, steady_ms: self.cloud.now_ms }
    }

    /// Lets time pass and returns the work that is due, except probes, which end without a result.
    fn after(&mut self, delay_ms: i64) -> Vec<PowerWork> {
        let mut due = Vec::new();
        for step_ms in [0, delay_ms] {
            self.cloud.now_ms += step_ms;
            let clock = self.clock();
            for work in self.scheduler.next(self.cloud.world(), clock) {
                if work.kind == PowerWorkKind::Probe {
                    self.scheduler.finish(&work, false, clock)
                } else {
                    due.push(work)
                }
            }
        }
        due
    }

    fn only_work_after(&mut self, delay_ms: i64) -> PowerWork {
        let [work] = self.after(delay_ms).try_into().unwrap();
        work
    }

    fn claim(&self, work: &PowerWork) -> Option<Transaction> {
        work.claim(self.cloud.world(), self.cloud.now_ms)
    }

    fn end(&mut self, work: &PowerWork, outcome: Option<&Outcome>) {
        self.commit(&work.record(self.cloud.world(), outcome, self.cloud.now_ms));
        self.scheduler.finish(work, true, self.clock());
    }

    fn run(&mut self, work: &PowerWork, outcome: &Outcome) {
        self.commit(&self.claim(work).unwrap());
        self.end(work, Some(outcome));
    }

    fn guards(&self) -> Guards<'_> {
        Guards::new(self.cloud.world(), self.cloud.now_ms)
    }

    /// Asserts that host 0 is spared for this reason, and that the operator is told.
    fn assert_held(&mut self, hold: Hold) {
        assert_eq!(self.after(10 * DELAY_MS), []);
        assert_eq!(self.guards().hold(host(0)), Some(hold));
        assert!(self.guards().explain(host(0)).unwrap().contains("does not power it off"));
    }

    fn failure(&self, job: JobId) -> Option<String> {
        self.cloud.world().jobs[&job].outcome.clone().unwrap().failure.map(|failure| failure.text)
    }
}

#[test]
fn silent_host_is_powered_off_once_and_only_after_its_vms_have_failed_over() {
    let mut rig = Rig::new(3, 1);
    let vm = rig.deploy_on(0);
    rig.cloud.partition_host(0);
    rig.cloud.run_for(10);
    assert_eq!(VmState::of(rig.cloud.world(), vm), VmState::Running);
    assert_ne!(rig.cloud.world().vms.status(vm).unwrap().host, Some(host(0)));

    assert_eq!(rig.after(DELAY_MS - 1), []);
    let work = rig.only_work_after(1);
    assert_eq!((work.host, &work.kind), (host(0), &PowerWorkKind::Fence));
    assert_eq!(rig.after(DELAY_MS), [], "the BMC is busy");
    rig.run(&work, &OFF);
    assert_eq!(ha_state(rig.cloud.world(), host(0)), HaState::Fenced);
    assert_eq!(rig.after(100 * DELAY_MS), []);
}

#[test]
fn claim_and_proof_are_refused_if_the_host_has_returned_even_if_the_cache_is_stale() {
    let mut rig = Rig::new(3, 0);
    rig.cloud.partition_host(0);
    let work = rig.only_work_after(DELAY_MS);
    let (claim, proof) = (rig.claim(&work).unwrap(), work.record(rig.cloud.world(), Some(&OFF), 0));
    rig.cloud.renew_session(0);
    for is_silent_again in [false, true] {
        if is_silent_again {
            rig.cloud.run_for(3);
            rig.cloud.partition_host(0);
        }
        assert_eq!(rig.claim(&work), None);
        assert!(rig.cloud.ensemble.commit(&claim).is_err() && rig.cloud.ensemble.commit(&proof).is_err());
    }
    rig.end(&work, Some(&OFF));
    assert!(!rig.cloud.world().is_known_off(host(0)), "the host may have started VMs since the read");
    assert_eq!(rig.after(DELAY_MS - 1), [], "a new absence has its own delay");
}

#[test]
fn proof_and_declaration_end_when_the_host_returns() {
    let mut rig = Rig::new(3, 0);
    rig.cloud.partition_host(0);
    let work = rig.only_work_after(DELAY_MS);
    rig.run(&work, &OFF);
    let absence = rig.cloud.world().absence(host(0));
    rig.change_spec(0, |spec| spec.declared_off = absence);
    assert!(rig.cloud.world().was_seen_off(host(0)) && rig.cloud.world().is_declared_off(host(0)));
    rig.cloud.renew_session(0);
    rig.cloud.run_for(3);
    rig.cloud.partition_host(0);
    assert!(!rig.cloud.world().is_known_off(host(0)));
}

#[test]
fn claim_is_refused_after_ha_was_disabled_or_the_bmc_was_replaced() {
    let changes: [fn(&mut PowerSpec); 3] = [
        |spec| spec.is_ha_enabled = false,
        |spec| spec.is_enabled = false,
        |spec| spec.bmc.as_mut().unwrap().port += 1,
    ];
    for change in changes {
        let mut rig = Rig::new(3, 0);
        rig.cloud.partition_host(0);
        let work = rig.only_work_after(DELAY_MS);
        let claim = rig.claim(&work).unwrap();
        rig.change_spec(0, change);
        assert!(rig.claim(&work).is_none() && rig.cloud.ensemble.commit(&claim).is_err());
    }
}

#[test]
fn ensemble_outage_and_clean_shutdown_extend_the_wait() {
    let mut rig = Rig::new(3, 0);
    rig.cloud.partition_host(0);
    assert_eq!(rig.after(DELAY_MS - 1), []);
    rig.scheduler.forget_silence();
    assert_eq!(rig.after(DELAY_MS - 1), []);

    let mut rig = Rig::new(3, 0);
    rig.cloud.stop_agent(0);
    assert_eq!(rig.after(300_000 + DELAY_MS - 1), []);
    assert_eq!(rig.only_work_after(1).kind, PowerWorkKind::Fence);
}

#[test]
fn no_host_is_powered_off_while_too_many_are_silent_including_those_that_are_off_already() {
    let mut rig = Rig::new(10, 0);
    (1..3).for_each(|number| rig.cloud.partition_host(number));
    let first = rig.after(DELAY_MS);
    assert_eq!(first.len(), 2);
    first.iter().for_each(|work| rig.run(work, &OFF));
    rig.cloud.partition_host(0);
    rig.assert_held(Hold::TooManySilent);
    rig.set(&settings::HOST_HA_MAX_SILENT_PERCENT.definition, "30");
    assert_eq!(rig.only_work_after(0).host, host(0));
}

#[test]
fn ensemble_server_is_spared_unless_the_other_connected_servers_are_a_majority() {
    let mut rig = Rig::new(3, 0);
    rig.add_servers(3, &[1]);
    rig.cloud.partition_host(0);
    rig.assert_held(Hold::Quorum);
    let third = path::member_alive(ZONE, host(2));
    rig.commit(&Transaction::default().create(third.clone(), &0));
    let work = rig.only_work_after(0);
    let claim = rig.claim(&work).unwrap();
    rig.commit(&Transaction::default().delete(third));
    assert!(rig.cloud.ensemble.commit(&claim).is_err());
}

#[test]
fn host_is_spared_while_its_process_is_connected_or_it_serves_disks() {
    let mut rig = Rig::new(3, 0);
    rig.add_servers(3, &[0, 1, 2]);
    rig.cloud.partition_host(0);
    rig.assert_held(Hold::ProcessIsConnected);

    let mut rig = Rig::new(3, 1);
    rig.deploy_on(1);
    let plan = rig.cloud.world().pools.values().next().unwrap().plan.clone().unwrap();
    let own_pool = corral_model::PoolId::from_bytes(*host(0).as_bytes());
    rig.commit(&Transaction::default().create(path::pool_plan(ZONE, own_pool), &plan.record));
    rig.cloud.partition_host(0);
    rig.assert_held(Hold::StorageHost);
}

#[test]
fn host_that_is_absent_after_a_restore_is_spared_until_it_has_reported() {
    let mut rig = Rig::new(3, 0);
    let unreported = [Agent::Host(host(0))].into();
    let timeline = Timeline { epoch: 1, restored_ms: rig.cloud.now_ms, unreported, ..Timeline::default() };
    rig.commit(&Transaction::default().create(Timeline::path(ZONE, ZONE), &timeline));
    rig.cloud.exclusions.ensemble_epoch = Some(1);
    rig.cloud.partition_host(0);
    rig.cloud.run_for(3);
    rig.assert_held(Hold::Unreported);

    rig.cloud.settle();
    assert_eq!(rig.after(0), []);
    rig.cloud.partition_host(0);
    assert_eq!(rig.only_work_after(DELAY_MS).kind, PowerWorkKind::Fence);
}

#[test]
fn host_with_a_local_vm_is_spared_by_default_and_its_vm_can_be_stopped_once_the_power_is_off() {
    let mut rig = Rig::new(3, 0);
    let vm = rig.deploy_on(0);
    rig.cloud.partition_host(0);
    rig.cloud.run_for(5);
    rig.assert_held(Hold::LastInstances);
    assert!(controller::obstacle(rig.cloud.world(), vm, 0).unwrap().contains("host.ha.protect.vms"));

    rig.set(&settings::HOST_HA_PROTECT_VMS.definition, "false");
    let work = rig.only_work_after(0);
    let stop = rig.cloud.submit(vm, &VmCommand::Stop { forced: true });
    let plan = |rig: &mut Rig| {
        for _ in 0..5 {
            controller::plan(rig.cloud.world(), rig.cloud.now_ms).iter().for_each(|it| rig.commit(it));
        }
        VmState::of(rig.cloud.world(), vm)
    };
    assert_eq!(plan(&mut rig), VmState::Stopping);
    rig.run(&work, &OFF);
    assert_eq!((plan(&mut rig), rig.failure(stop)), (VmState::Stopped, None));
}

#[test]
fn declaration_ends_the_wait_for_a_host_that_was_shut_down() {
    let mut rig = Rig::new(3, 1);
    let vm = rig.deploy_on(0);
    rig.cloud.stop_agent(0);
    rig.cloud.run_for(5);
    assert_eq!(rig.cloud.world().vms.status(vm).unwrap().host, Some(host(0)));
    let absence = rig.cloud.world().absence(host(0));
    rig.change_spec(0, |spec| spec.declared_off = absence);
    // The old instance still runs, so the simulation also checks that a false declaration causes no second writer.
    rig.cloud.run_for(10);
    assert_ne!(rig.cloud.world().vms.status(vm).unwrap().host, Some(host(0)));
    assert_eq!(rig.after(100 * DELAY_MS), []);
}

#[test]
fn bmc_that_accepts_the_command_but_stays_on_proves_nothing_and_gets_three_commands() {
    let mut rig = Rig::new(3, 0);
    rig.cloud.partition_host(0);
    for _ in 0..3 {
        let work = rig.only_work_after(DELAY_MS);
        rig.run(&work, &ON);
        assert_eq!(ha_state(rig.cloud.world(), host(0)), HaState::Fencing);
    }
    assert_eq!(rig.after(100 * DELAY_MS), []);
    assert!(rig.guards().fencing_problem(host(0)).unwrap().0.contains("still reports the power as on"));

    let mut timers = controller::alerts::Timers::default();
    for delay_ms in [0, 31_000] {
        let plan = controller::alerts::plan(rig.cloud.world(), rig.cloud.now_ms + delay_ms, &mut timers);
        plan.transactions.iter().for_each(|transaction| rig.commit(transaction));
    }
    assert!(rig.cloud.world().alerts.values().any(|alert| alert.kind == "power-fencing"));
}

#[test]
fn unchanged_answers_cause_no_writes() {
    let mut rig = Rig::new(2, 0);
    let silent = Outcome { refusal: None, read: Err("no answer".into()) };
    for round in 0..3 {
        rig.cloud.now_ms += 600_000;
        let probes = rig.scheduler.next(rig.cloud.ensemble.world(), rig.clock());
        assert_eq!(probes.len(), 2);
        for (work, outcome) in probes.iter().zip([&ON, &silent]) {
            assert_eq!(work.record(rig.cloud.world(), Some(outcome), 0).writes.is_empty(), round > 0);
            rig.end(work, Some(outcome));
        }
        assert_eq!(rig.scheduler.next(rig.cloud.ensemble.world(), rig.clock()), []);
    }
    assert_eq!([0, 1].map(|number| rig.guards().bmc_problem(host(number)).is_some()), [false, true]);
}

#[test]
fn hanging_probes_do_not_delay_a_power_off() {
    let mut rig = Rig::new(40, 0);
    rig.cloud.partition_host(39);
    assert_eq!(rig.scheduler.next(rig.cloud.ensemble.world(), rig.clock()).len(), 8);
    assert_eq!(rig.only_work_after(DELAY_MS).host, host(39));
}

#[test]
fn bmc_that_reports_a_connected_host_as_off_is_not_trusted() {
    let mut rig = Rig::new(3, 0);
    rig.submit(0, PowerAction::Status);
    let work = rig.only_work_after(0);
    rig.end(&work, Some(&OFF));
    assert!(rig.guards().bmc_problem(host(0)).unwrap().0.contains("another machine"));
    rig.cloud.partition_host(0);
    rig.assert_held(Hold::Contradicted);
    rig.submit(0, PowerAction::Status);
    let work = rig.only_work_after(0);
    rig.end(&work, Some(&OFF));
    assert!(!rig.cloud.world().is_known_off(host(0)));
}

#[test]
fn host_whose_process_is_connected_is_not_recorded_as_off() {
    let mut rig = Rig::new(3, 0);
    rig.add_servers(3, &[0, 1, 2]);
    rig.cloud.partition_host(0);
    rig.submit(0, PowerAction::Status);
    let work = rig.only_work_after(0);
    rig.end(&work, Some(&OFF));
    assert!(!rig.cloud.world().is_known_off(host(0)));
}

#[test]
fn host_that_an_operator_restarts_gets_time_to_boot() {
    let mut rig = Rig::new(3, 0);
    let job = rig.submit(0, PowerAction::Cycle);
    let work = rig.only_work_after(0);
    rig.run(&work, &ON);
    assert_eq!(rig.failure(job), None);
    rig.cloud.partition_host(0);
    rig.assert_held(Hold::Booting);
    assert_eq!(rig.only_work_after(900_000).kind, PowerWorkKind::Fence);
}

#[test]
fn command_of_a_replaced_controller_is_never_sent_again() {
    for (action, outcome, succeeds) in
        [(PowerAction::Off, OFF, true), (PowerAction::Off, ON, false), (PowerAction::Reset, ON, false)]
    {
        let mut rig = Rig::new(3, 0);
        let job = rig.submit(0, action);
        let first = rig.only_work_after(0);
        rig.commit(&rig.claim(&first).unwrap());
        rig.scheduler = Scheduler::default();
        let second = rig.only_work_after(0);
        assert_eq!((&second.kind, rig.claim(&second)), (&PowerWorkKind::Resume(job, action), None));
        rig.end(&second, Some(&outcome));
        assert_eq!(rig.failure(job).is_none(), succeeds);
        assert_eq!(rig.claim(&first), None);
    }
}

#[test]
fn old_jobs_are_refused_and_ensemble_servers_are_interrupted_one_at_a_time() {
    let mut rig = Rig::new(3, 0);
    let old = rig.submit(2, PowerAction::Off);
    rig.cloud.now_ms += 301_000;
    let work = rig.only_work_after(0);
    rig.end(&work, None);
    assert!(rig.failure(old).unwrap().contains("five minutes"));

    rig.add_servers(3, &[0, 1, 2]);
    let [_, second] = [0, 1].map(|number| rig.submit(number, PowerAction::Off));
    let work = rig.only_work_after(0);
    rig.run(&work, &OFF);
    assert_eq!(rig.after(1000), [], "the first host's session has not expired yet");
    rig.commit(&Transaction::default().delete(path::member_alive(ZONE, host(0))));
    let work = rig.only_work_after(0);
    rig.end(&work, None);
    assert!(rig.failure(second).unwrap().contains("quorum"));
}
