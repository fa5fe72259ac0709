//! Shares a port's connection slots among the hosts that call.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::idle::Activity;

/// How long a connection must have been idle before it gives way to a host that has no fewer connections. This spares a
/// burst of ordinary requests.
pub(super) const IDLE_MIN: Duration = Duration::from_secs(1);

/// The connections of a port: those that are served, and those that wait for a slot. Both lists are oldest first.
#[derive(Debug)]
pub(super) struct Slots<T> {
    served: Vec<(IpAddr, Activity)>,
    waiting: Vec<(IpAddr, T)>,
    /// The limit of each list.
    capacity: usize,
}

impl<T> Slots<T> {
    pub(super) fn new(capacity: usize) -> Self {
        Self { served: Vec::new(), waiting: Vec::new(), capacity }
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Queues a connection. If the queue is full, drops the oldest one of the host that has most in it.
    pub(super) fn push(&mut self, host: IpAddr, connection: T) {
        self.waiting.push((host, connection));
        if self.waiting.len() > self.capacity {
            let counts = count_by_host(&self.waiting);
            let places = 0..self.waiting.len();
            if let Some(place) = places.min_by_key(|&place| Reverse(counts[&self.waiting[place].0])) {
                self.waiting.remove(place);
            }
        }
    }

    /// Gives a slot to a waiting connection of the host that has fewest, if one is free or can be freed.
    pub(super) fn admit(&mut self, now: Instant) -> Option<(T, Activity)> {
        self.served.retain(|(_, activity)| !activity.is_closed());
        let counts = count_by_host(&self.served);
        let count = |host: &IpAddr| counts.get(host).copied().unwrap_or(0);
        let (next, (host, _)) = self.waiting.iter().enumerate().min_by_key(|(_, (host, _))| count(host))?;
        if self.served.len() >= self.capacity {
            let own = count(host);
            let candidates = self.served.iter().enumerate();
            let (_, _, victim) = candidates
                .map(|(place, (host, activity))| (count(host), activity.idle_time(now), place))
                .filter(|&(count, idle, _)| count > own + 1 || (count >= own && idle >= Some(IDLE_MIN)))
                .max()?;
            self.served.remove(victim).1.close();
        }
        let (host, connection) = self.waiting.remove(next);
        let activity = Activity::new(now);
        self.served.push((host, activity.clone()));
        Some((connection, activity))
    }
}

fn count_by_host<T>(connections: &[(IpAddr, T)]) -> HashMap<IpAddr, usize> {
    let mut counts = HashMap::new();
    for (host, _) in connections {
        *counts.entry(*host).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const GREEDY: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 1));
    const OTHER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

    /// Three slots that one host has taken.
    fn full(now: Instant) -> (Slots<u32>, [Activity; 3]) {
        let mut slots = Slots::new(3);
        let served = [0, 1, 2].map(|number| {
            slots.push(GREEDY, number);
            slots.admit(now).unwrap().1
        });
        (slots, served)
    }

    #[test]
    fn a_host_waits_until_one_of_its_connections_is_closed_or_idle() {
        let now = Instant::now();
        let (mut slots, served) = full(now);
        slots.push(GREEDY, 3);
        slots.push(GREEDY, 4);
        assert!(slots.admit(now).is_none());
        served[2].close();
        let (number, newest) = slots.admit(now).unwrap();
        assert_eq!(number, 3);
        let _working = [served[1].begin(), newest.begin()];
        assert_eq!(slots.admit(now + IDLE_MIN).unwrap().0, 4);
        assert_eq!([&served[0], &served[1], &newest].map(Activity::is_closed), [true, false, false]);
    }

    #[test]
    fn a_busy_host_with_a_full_queue_does_not_keep_another_out() {
        let now = Instant::now();
        let (mut slots, served) = full(now);
        let _working = served.each_ref().map(Activity::begin);
        for number in 3..20 {
            slots.push(if number == 9 { OTHER } else { GREEDY }, number);
        }
        assert_eq!(slots.waiting.len(), 3);
        assert_eq!(slots.admit(now).unwrap().0, 9);
        assert_eq!(served.iter().filter(|activity| activity.is_closed()).count(), 1);
        assert!(slots.admit(now + IDLE_MIN * 10).is_none(), "the other host keeps its only connection");
    }
}
