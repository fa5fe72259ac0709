//! Reading many children with their data: one listing against pipelined single reads.

use super::figures::count;
use super::results::{Contender, Kind, Line};
use super::rounds::Rounds;
use super::servers::Programs;
use super::usage::Meter;
use crate::Failure;
use std::collections::VecDeque;
use std::time::Instant;
use zabra_client::blocking::Client;
use zabra_load::micros;

const PARENT: &str = "/listing";
const CHILDREN: usize = 100_000;
/// The number of single requests in flight.
const IN_FLIGHT: usize = 1024;

pub(super) fn measure(programs: &Programs, rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    let children = rounds.environment().scaled(CHILDREN);
    let mut entrants = Vec::new();
    for contender in programs.contenders(Contender::is_zabra) {
        let servers = programs.standalone(contender, &[])?;
        let client = Client::connect(&servers.routes[0].addr().to_string())?;
        client.create(PARENT, []).wait()?;
        let create = |n| client.create(format!("{PARENT}/child-{n:010}"), vec![b'x'; 100]).send();
        client.block_on(pipelined((0..children).map(create)))?;
        // The first round is slower, because neither process has the memory for the replies yet.
        client.block_on(both_ways(&client))?;
        entrants.push((contender, (client, servers)));
    }
    let label = |how| format!("Time to read {} children with {how}", count(children));
    let lines = vec![
        Line::new("listing-single", label("pipelined single reads"), Kind::Microseconds),
        Line::new("listing", label("one listing"), Kind::Microseconds),
        Line::new("listing-gain", "Speed of the listing, relative to the single reads", Kind::Times),
    ];
    rounds.alternate(rounds.environment().rounds, lines, &mut entrants, |(client, servers), _| {
        let meter = Meter::start(&servers.processes())?;
        let [single, listed] = client.block_on(both_ways(client))?;
        let usage = meter.stop()?;
        Ok([single, listed, single / listed].map(|value| usage.round(vec![value])).into())
    })
}

/// Returns the times of the single reads and of the listing, in microseconds.
async fn both_ways(client: &Client) -> Result<[f64; 2], Failure> {
    let begun = Instant::now();
    let names = client.children(PARENT).await?;
    let nodes = pipelined(names.iter().map(|name| client.get(format!("{PARENT}/{name}")).send())).await?;
    let single = begun.elapsed();

    let begun = Instant::now();
    let listing = client.list(PARENT).with_data().await?;
    let listed = begun.elapsed();

    let expected = names.into_iter().zip(nodes).map(|(name, (data, stat))| (name, data, Some(stat)));
    let found =
        listing.children.into_iter().map(|child| (child.name, child.data.unwrap_or_default(), child.stat));
    if !found.eq(expected) {
        return Err("the listing differs from the single reads".into());
    }
    Ok([single, listed].map(micros))
}

/// Awaits requests that are sent as the iterator yields them.
async fn pipelined<T>(requests: impl Iterator<Item = zabra_client::Pending<T>>) -> Result<Vec<T>, Failure> {
    let (mut results, mut in_flight) = (Vec::with_capacity(requests.size_hint().0), VecDeque::new());
    let mut requests = requests.fuse();
    loop {
        in_flight.extend(requests.by_ref().take(IN_FLIGHT - in_flight.len()));
        let Some(oldest) = in_flight.pop_front() else { return Ok(results) };
        results.push(oldest.await?);
    }
}
