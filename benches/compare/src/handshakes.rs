//! A workload that opens and closes connections as fast as the server allows.
//!
//! Each connection sends `ruok`. The response proves that the server accepted the client's certificate and,
//! unlike creating a session, costs no write.

use std::io::{self, Read, Write};
use std::time::{Duration, Instant};
use zabra_load::{Route, Sample};

/// Measures how fast connections can be set up. Each of `at_once` threads repeatedly connects, sends `ruok`
/// and disconnects, until `time` has elapsed.
pub(crate) fn run(route: &Route, at_once: usize, time: Duration) -> io::Result<Sample> {
    let begun = Instant::now();
    let client = || {
        (0..)
            .take_while(|_| begun.elapsed() < time)
            .map(|_| time_ruok_connection(route))
            .collect::<io::Result<Vec<_>>>()
    };
    std::thread::scope(|scope| {
        let mut sample = Sample::new()?;
        let clients: Vec<_> = (0..at_once).map(|_| scope.spawn(client)).collect();
        for client in clients {
            for took in client.join().map_err(|_| io::Error::other("a connecting thread failed"))?? {
                sample.ops += 1;
                sample.reads.saturating_record(took.as_nanos() as u64);
            }
        }
        sample.elapsed = begun.elapsed();
        Ok(sample)
    })
}

fn time_ruok_connection(route: &Route) -> io::Result<Duration> {
    let begun = Instant::now();
    let mut link = route.open()?;
    link.write_all(b"ruok")?;
    link.flush()?;
    // Read to EOF so that the server closes first. The side that closes first holds its port in TIME_WAIT for
    // a minute, and the client would run out of ports.
    let mut response = Vec::with_capacity(4096);
    link.take(4096).read_to_end(&mut response)?;
    if response != b"imok" {
        return Err(io::Error::other(format!(
            "unexpected response to ruok: {:?}",
            String::from_utf8_lossy(&response)
        )));
    }
    Ok(begun.elapsed())
}
