//! Detects whether the other pods of a StatefulSet already form an ensemble. An initial member that starts
//! with an empty volume checks this so that it does not create a second ensemble.
//!
//! Silence proves nothing, because a pod with data may be restarting or have a stale DNS record. A pod without
//! data therefore reports that on its client port while it waits.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, lookup_host};
use tokio::time::{sleep, timeout};
use zabra_cli::stdio::print_stderr;
use zabra_client::{Dial, Tcp};
use zabra_probe::{self as probe, ProbeResult};
use zabra_types::Members;

use super::configuration::StatefulSetMember;

/// How long to retry servers that neither respond nor refuse the connection, in case of packet loss.
const NO_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to keep probing servers from `ZOO_SERVERS` that respond but are not serving clients, since they
/// may be electing a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay between probe rounds.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// How long a pod waits before it logs the reason.
const LOG_DELAY: Duration = Duration::from_secs(3);

/// The response of a waiting pod without data to any request. Pods of other releases compare this text.
const NO_DATA: &str = "this server has no data and waits for an ensemble";

/// Probes the other pods of the StatefulSet and returns whether they already form an ensemble.
///
/// Returns `false` only when every later pod that is known to exist has reported that it has no data. Other later
/// pods get `patience` to respond if their names resolve.
pub(super) async fn have_ensemble(
    dial: &Arc<dyn Dial>,
    seat: &StatefulSetMember,
    patience: Duration,
) -> bool {
    let begun = Instant::now();
    let (mut election, mut logged) = (None, Vec::new());
    loop {
        let (founders, later) = tokio::join!(
            probe::query_srvr_all(dial, &seat.initial_members),
            probe::query_srvr_all(dial, &seat.later_members)
        );
        // A server beyond the initial members only runs after it has joined an ensemble, so any response from
        // it proves that one exists, even without a quorum. A server that is quarantined or sends its clients
        // away has an ensemble's data too.
        let has_data = |answer: &ProbeResult| {
            matches!(answer, ProbeResult::Serving(_) | ProbeResult::Quarantined | ProbeResult::Shedding(_))
        };
        if founders.iter().any(has_data)
            || later.iter().any(|answer| !matches!(answer, ProbeResult::Unreachable(..)))
        {
            return true;
        }
        let mut awaited = Vec::new();
        for (index, (address, answer)) in seat.later_members.iter().zip(&later).enumerate() {
            let may_exist = index < seat.later_members_known
                || begun.elapsed() < patience && lookup_host(address).await.is_ok();
            // A waiting pod does not speak TLS, which `dial` may use.
            if may_exist
                && !has_no_data(answer)
                && (answer.is_timeout() || !has_no_data(&probe::query_srvr(&Tcp, address).await))
            {
                awaited.push(address.as_str());
            }
        }
        if begun.elapsed() >= LOG_DELAY && !awaited.is_empty() && awaited != logged {
            print_stderr(&format!(
                "this server has no data, and does not create an ensemble until these pods report whether they have data: {}. Start \
                 them, or lower ZOO_REPLICAS if they no longer exist",
                awaited.join(", ")
            ));
            logged.clone_from(&awaited);
        }
        let is_silent = founders.iter().chain(&later).any(ProbeResult::is_timeout);
        let is_electing = founders.contains(&ProbeResult::NotServing)
            && election.get_or_insert_with(Instant::now).elapsed() < ELECTION_TIMEOUT;
        if awaited.is_empty() && !(is_electing || is_silent && begun.elapsed() < NO_RESPONSE_TIMEOUT) {
            return false;
        }
        sleep(PROBE_INTERVAL).await;
    }
}

fn has_no_data(answer: &ProbeResult) -> bool {
    matches!(answer, ProbeResult::Unreachable(text, _) if text == NO_DATA)
}

/// Waits until one of `servers` serves clients, so that this pod can join through it.
pub(super) async fn wait_for_service(dial: &Arc<dyn Dial>, servers: &[String]) {
    let (begun, mut is_logged) = (Instant::now(), false);
    loop {
        let answers = probe::query_srvr_all(dial, servers).await;
        if answers.iter().any(|answer| answer.mode().is_some() || *answer == ProbeResult::NotWhitelisted) {
            return;
        }
        if !is_logged && begun.elapsed() >= LOG_DELAY {
            let states: Vec<_> =
                servers.iter().zip(answers).map(|(at, answer)| format!("{at}: {answer}")).collect();
            print_stderr(&format!("waiting for an ensemble to join ({})", states.join("; ")));
            is_logged = true;
        }
        sleep(if is_logged { 5 * PROBE_INTERVAL } else { PROBE_INTERVAL }).await;
    }
}

/// Answers every connection to this pod's client port with [`NO_DATA`], until the future is dropped.
pub(super) async fn report_no_data(seat: &StatefulSetMember) -> ! {
    report(&seat.line, || NO_DATA.to_owned()).await
}

/// Answers every connection to the client port in the `server.N` line `own` with one line of `text`.
pub(super) async fn report(own: &str, text: impl Fn() -> String) -> ! {
    let own = Members::parse(own).ok().and_then(|own| own.servers.into_values().next()?.client);
    let Some(own) = own else { std::future::pending().await };
    let address = if own.host.is_any() {
        // The first address also accepts IPv4 connections, but needs IPv6 support.
        vec![format!("[::]:{}", own.port), format!("0.0.0.0:{}", own.port)]
    } else {
        vec![own.to_string()]
    };
    // The pod's own name may not resolve yet, so a failure is retried.
    loop {
        for address in &address {
            let Ok(listener) = TcpListener::bind(address).await else { continue };
            while let Ok((mut stream, _)) = listener.accept().await {
                let line = text() + "\n";
                tokio::spawn(timeout(NO_RESPONSE_TIMEOUT, async move {
                    // Closing a socket with unread input would reset the connection and discard the response.
                    stream.read_exact(&mut [0; 4]).await?;
                    stream.write_all(line.as_bytes()).await
                }));
            }
        }
        sleep(PROBE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTING: &str = "This ZooKeeper instance is not currently serving requests\n";

    /// Starts a mock server that responds to `srvr` with `answers` in order, repeating the last. An empty
    /// string means no response.
    async fn server(answers: &'static [&'static str]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            for answer in answers.iter().chain(std::iter::repeat(answers.last().unwrap())) {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.read_exact(&mut [0; 4]).await.unwrap();
                if answer.is_empty() {
                    let _ = stream.read(&mut [0]).await;
                }
                let _ = stream.write_all(answer.as_bytes()).await;
            }
        });
        address
    }

    async fn is_found(founders: Vec<String>, later: Vec<String>) -> bool {
        let dial: Arc<dyn Dial> = Arc::new(Tcp);
        have_ensemble(
            &dial,
            &StatefulSetMember {
                line: String::new(),
                is_initial_member: true,
                initial_members: founders,
                later_members_known: later.len(),
                later_members: later,
            },
            Duration::ZERO,
        )
        .await
    }

    #[tokio::test]
    async fn existing_ensemble_is_found_after_an_unanswered_probe() {
        let founder = is_found(vec![server(&["", ELECTING, "Mode: leader\n"]).await], vec![]);
        let later = is_found(vec![], vec![server(&["", ELECTING]).await]);
        assert_eq!(tokio::join!(founder, later), (true, true));
    }

    #[tokio::test]
    async fn known_later_pod_is_awaited_until_it_reports_whether_it_has_data() {
        const DOWN: &str = "\n";
        assert!(
            is_found(
                vec![],
                vec![server(&[NO_DATA]).await, server(&[DOWN, DOWN, DOWN, DOWN, ELECTING]).await]
            )
            .await
        );
        assert!(!is_found(vec![], vec![server(&[DOWN, DOWN, NO_DATA]).await]).await);
    }

    #[tokio::test]
    async fn initial_members_without_a_leader_do_not_count_as_an_existing_ensemble() {
        assert!(!is_found(vec![server(&[ELECTING]).await], vec![]).await);
    }
}
