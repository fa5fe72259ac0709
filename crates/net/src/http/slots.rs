//! Shares a port's limited number of connections ("slots") fairly among client hosts.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::idle::Activity;
use crate::budget::WAIT_MAX;

/// The minimum idle time before an HTTP connection may be closed to make room for a waiting client. The
/// minimum keeps connections from being closed during a burst of ordinary requests. It applies when the idle
/// client's host and the waiting client's host have about the same number of connections.
pub(super) const IDLE_MIN: Duration = Duration::from_secs(1);

/// The grace period for an HTTP connection that was asked to close. If the connection is still transferring
/// data after this time, it may be closed forcibly to make room for waiting clients.
const GRACE: Duration = Duration::from_secs(5);

/// The connections of an HTTP port: those being served, those asked to close (evicted), and those waiting in
/// the queue. All lists are ordered oldest first.
#[derive(Debug)]
pub(super) struct Slots<T> {
    served: Vec<(IpAddr, Activity)>,
    /// Connections that were told to close and are finishing their current request, with the time of their
    /// eviction.
    evicted: Vec<(Instant, Activity)>,
    /// Accepted connections that are waiting to be served, with the time of their arrival.
    waiting: Vec<(IpAddr, (Instant, T))>,
    /// The maximum number of active connections that are not exempt. The same limit applies to queued connections. In addition,
    /// up to a quarter as many (rounded up) may still be finishing a request after being asked to close.
    capacity: usize,
}

impl<T> Slots<T> {
    pub(super) fn new(capacity: usize) -> Self {
        Self { served: Vec::new(), evicted: Vec::new(), waiting: Vec::new(), capacity }
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Queues a connection. Call [`Self::reject`] afterwards to keep the queue within its limit.
    pub(super) fn push(&mut self, host: IpAddr, connection: T, now: Instant) {
        self.waiting.push((host, (now, connection)));
    }

    /// Removes and returns a queued connection that should be refused, if any. A connection is refused if it
    /// has waited too long. If the queue is too long, the host with the most queued connections loses its
    /// oldest one.
    pub(super) fn reject(&mut self, now: Instant) -> Option<T> {
        let (_, (arrived, _)) = self.waiting.first()?;
        let place = if now.saturating_duration_since(*arrived) >= WAIT_MAX {
            0
        } else if self.waiting.len() > self.capacity {
            let counts = count_by_host(&self.waiting);
            (0..self.waiting.len()).min_by_key(|&place| Reverse(counts[&self.waiting[place].0]))?
        } else {
            return None;
        };
        let (_, (_, connection)) = self.waiting.remove(place);
        Some(connection)
    }

    /// Removes a host's oldest queued connection if the host has more than `max` connections, active and
    /// queued combined. The oldest is chosen because many clients may share a proxy's address, and stalled
    /// ones would otherwise lock out the rest.
    pub(super) fn reject_excess(&mut self, host: IpAddr, max: usize) -> Option<T> {
        let served = self.served.iter().filter(|(own, activity)| *own == host && !activity.is_closed());
        let count = served.count() + self.waiting.iter().filter(|(own, _)| *own == host).count();
        let place = self.waiting.iter().position(|(own, _)| *own == host).filter(|_| count > max)?;
        let (_, (_, connection)) = self.waiting.remove(place);
        Some(connection)
    }

    /// Starts serving a queued connection, if the port is below its connection limit or an active connection
    /// can be evicted. Picks the connection whose host has the fewest active connections.
    pub(super) fn admit(&mut self, now: Instant) -> Option<(T, Activity)> {
        self.served.retain(|(_, activity)| !activity.is_closed());
        let counts = count_by_host(&self.served);
        let count = |host: &IpAddr| counts.get(host).copied().unwrap_or(0);
        let (next, (host, _)) = self.waiting.iter().enumerate().min_by_key(|(_, (host, _))| count(host))?;
        let candidates = self.served.iter().enumerate().filter(|(_, (_, activity))| !activity.is_exempt());
        if candidates.clone().count() >= self.capacity {
            let own = count(host);
            let (_, _, victim) = candidates
                .map(|(place, (host, activity))| (count(host), activity.idle_time(now), place))
                .filter(|&(count, idle, _)| count > own + 1 || (count >= own && idle >= Some(IDLE_MIN)))
                .max()?;
            if !self.make_room_to_evict(now) {
                return None;
            }
            let (_, victim) = self.served.remove(victim);
            victim.evict();
            self.evicted.push((now, victim));
        }
        let (host, (_, connection)) = self.waiting.remove(next);
        let activity = Activity::new(now);
        self.served.push((host, activity.clone()));
        Some((connection, activity))
    }

    /// Returns whether another HTTP connection may be asked to close (evicted). If too many evicted
    /// connections are still open, first tries to force-close one whose client has stalled or is too slow.
    fn make_room_to_evict(&mut self, now: Instant) -> bool {
        self.evicted.retain(|(_, activity)| !activity.is_closed());
        if self.evicted.len() < self.capacity.div_ceil(4) {
            return true;
        }
        let is_slow = |(since, activity): &(Instant, Activity)| {
            let is_late = now.saturating_duration_since(*since) >= GRACE;
            activity.idle_time(now).is_some_and(|idle| idle >= IDLE_MIN || is_late)
        };
        let Some(place) = self.evicted.iter().position(is_slow) else { return false };
        self.evicted.remove(place).1.close();
        true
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
    const THIRD: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 3));

    /// Returns a connection table whose capacity of three is used up by one host.
    fn full(now: Instant) -> (Slots<u32>, [Activity; 3]) {
        let mut slots = Slots::new(3);
        let served = [0, 1, 2].map(|number| {
            slots.push(GREEDY, number, now);
            slots.admit(now).unwrap().1
        });
        (slots, served)
    }

    #[test]
    fn queued_connection_is_admitted_when_another_connection_closes_or_becomes_idle() {
        let now = Instant::now();
        let (mut slots, served) = full(now);
        for number in 3..6 {
            slots.push(GREEDY, number, now);
        }
        assert!(slots.admit(now).is_none());
        served[2].close();
        let (number, newest) = slots.admit(now).unwrap();
        assert_eq!(number, 3);
        let _working = [served[1].begin(), newest.begin()];
        assert_eq!(slots.admit(now + IDLE_MIN).unwrap().0, 4);
        assert!(!served[0].is_closed(), "it may finish its request");
        assert_eq!(slots.admit(now + IDLE_MIN * 2).unwrap().0, 5);
        assert_eq!([&served[0], &served[1], &newest].map(Activity::is_closed), [true, false, false]);
    }

    #[test]
    fn oldest_queued_connection_of_a_host_is_rejected_when_the_host_exceeds_its_limit() {
        let now = Instant::now();
        let (mut slots, _served) = full(now);
        for (host, number, rejected) in
            [(OTHER, 3, None), (GREEDY, 4, None), (GREEDY, 5, Some(4)), (OTHER, 6, None)]
        {
            slots.push(host, number, now);
            assert_eq!(slots.reject_excess(host, 4), rejected);
        }
    }

    #[test]
    fn busy_host_does_not_starve_other_hosts() {
        let now = Instant::now();
        let (mut slots, served) = full(now);
        let _working = served.each_ref().map(Activity::begin);
        for number in 3..20 {
            slots.push(if number == 9 { OTHER } else { GREEDY }, number, now);
            assert_eq!(slots.reject(now).is_some(), number > 5);
        }
        assert_eq!(slots.admit(now).unwrap().0, 9);
        assert!(slots.admit(now + IDLE_MIN * 9).is_none(), "the other host keeps its only connection");
        assert_eq!([18, 19].map(|_| slots.reject(now + WAIT_MAX)), [Some(18), Some(19)]);
    }

    #[test]
    fn evicted_connection_stays_open_while_its_request_is_handled() {
        let now = Instant::now();
        let (mut slots, served) = full(now);
        let working = served.each_ref().map(Activity::begin);
        slots.push(OTHER, 3, now);
        let _other = slots.admit(now).unwrap().1.begin();
        slots.push(THIRD, 4, now);
        assert!(slots.admit(now + GRACE).is_none());
        assert!(!served.iter().any(Activity::is_closed));
        drop(working);
        assert_eq!(slots.admit(now + GRACE).unwrap().0, 4);
    }
}
