//! The uptime by which things expire, and the comparison of the hosts' clocks.

use corral_model::{ControllerStatus, HostId, Member, Resource as _, Transaction, Uptime, path};
use corral_planner::clocks::compare;

use crate::simulation::{Cloud, Model};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
pub(crate) const YEAR_MS: i64 = 365 * 24 * HOUR_MS;
const START_MS: i64 = 50 * YEAR_MS;

fn host(number: usize) -> HostId {
    HostId::from_bytes([100 + number as u8; 16])
}

impl<M: Model> Cloud<M> {
    fn change_controller(&mut self, change: impl FnOnce(&mut ControllerStatus)) {
        let known = self.world().controllers.get(&self.zone).cloned();
        let mut status = known.as_ref().map_or_default(|known| known.record.clone());
        change(&mut status);
        let path = ControllerStatus::path(self.zone, self.zone);
        self.commit(&Transaction::default().put(path, known.as_ref(), &status));
    }

    /// Records the uptime, as the controller does after each round.
    pub(crate) fn note_uptime(&mut self) {
        let now_ms = self.now_ms;
        self.change_controller(|status| status.uptime = status.uptime.until(now_ms));
    }

    /// Lets `minutes` pass while the controller runs.
    pub(crate) fn stay_up(&mut self, minutes: i64) {
        for _ in 0..minutes / 10 {
            self.now_ms += 10 * MINUTE_MS;
            self.note_uptime();
        }
    }

    /// Connects one process for each clock, and records their comparison. The first process is the controller.
    pub(crate) fn compare_clocks(&mut self, leads_ms: &[i64]) {
        for number in self.world().members.len()..leads_ms.len() {
            let member = Member { name: format!("m{number}"), ..Member::default() };
            let created = Transaction::default().create(Member::path(self.zone, host(number)), &member);
            self.commit(&created.create(path::member_alive(self.zone, host(number)), &(900 + number)));
        }
        let wrong = compare(&(0..).map(host).zip(leads_ms.iter().copied()).collect());
        self.change_controller(|status| (status.session, status.wrong_clocks) = (900, wrong));
    }
}

/// Returns the record of a controller that ran in these spans, given as a start and a number of minutes, and its time.
fn uptime(spans: impl IntoIterator<Item = (i64, i64)>) -> (Uptime, i64) {
    let rounds = spans
        .into_iter()
        .flat_map(|(start_ms, minutes)| (0..=minutes).map(move |it| start_ms + it * MINUTE_MS));
    rounds.fold((Uptime::default(), 0), |(uptime, _), now_ms| (uptime.until(now_ms), now_ms))
}

#[test]
fn steady_clock_gives_exact_ages_for_six_writes_an_hour() {
    let (mut uptime, mut writes) = (Uptime::default().until(START_MS), 0);
    for now_ms in (1..=600).map(|minute| START_MS + minute * MINUTE_MS) {
        for since_ms in [START_MS - YEAR_MS, START_MS + HOUR_MS, now_ms] {
            assert_eq!(uptime.age_ms(since_ms, now_ms), now_ms - since_ms);
        }
        let next = uptime.until(now_ms);
        writes += usize::from(next != uptime);
        uptime = next;
    }
    assert_eq!(writes, 60);
}

#[test]
fn age_leaves_out_a_jump_and_its_correction() {
    for jump_ms in [YEAR_MS, -YEAR_MS] {
        let spans = [(START_MS, 60), (START_MS + jump_ms, 120), (START_MS + 3 * HOUR_MS, 30)];
        let (uptime, now_ms) = uptime(spans);
        let minutes = spans.map(|(since_ms, _)| uptime.age_ms(since_ms, now_ms) / MINUTE_MS);
        assert_eq!(minutes, [210, 150, 30]);
        assert_eq!(uptime.age_ms(START_MS, now_ms + 5 * YEAR_MS) / MINUTE_MS, 210, "before the next write");
    }
}

#[test]
fn time_in_a_gap_counts_from_its_end() {
    let (uptime, now_ms) = uptime([(START_MS, 60), (START_MS + 9 * HOUR_MS, 20), (START_MS + YEAR_MS, 30)]);
    assert_eq!(uptime.age_ms(START_MS + 5 * HOUR_MS, now_ms), 50 * MINUTE_MS);
}

#[test]
fn cloud_that_runs_only_briefly_still_ages() {
    let (uptime, now_ms) = uptime((0..100).map(|day| (START_MS + day * 24 * HOUR_MS, 1)));
    assert!(uptime.age_ms(START_MS, now_ms) > 30 * 24 * HOUR_MS);
}

#[test]
fn clocks_outside_the_majority_are_wrong() {
    let verdicts = |minutes: &[i64]| {
        let wrong = compare(&(0..).map(host).zip(minutes.iter().map(|it| it * MINUTE_MS)).collect());
        Vec::from_iter(wrong.into_iter().map(|(id, clock)| (id.as_bytes()[0] - 100, clock.lead_minutes)))
    };
    for agreeing in [&[0][..], &[0, 4], &[0, -4, 4]] {
        assert_eq!(verdicts(agreeing), []);
    }
    assert_eq!(verdicts(&[0, -600, -600]), [(0, Some(600))]);
    assert_eq!(verdicts(&[0, 0, -9]), [(2, Some(-9))]);
    assert_eq!(verdicts(&[0, 9]), [(0, None), (1, None)]);
}
