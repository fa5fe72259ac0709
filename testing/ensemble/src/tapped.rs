//! An ensemble with a recording proxy on every link between servers.

use std::net::{Ipv4Addr, TcpStream};

use zabra_testkit::{Ensemble, EnsembleSpec, try_eventually};

use crate::Failure;
use crate::tap::{Capture, Port, Side, Taps};
use crate::transcript::{self, Line};

/// An ensemble whose servers communicate through proxies.
///
/// One kind of connection bypasses the proxies: when a server connects back to a lower-id server that just
/// contacted it, it uses the address from that server's handshake.
#[derive(Debug)]
pub(crate) struct TappedEnsemble {
    // Declared first, so that the servers stop before their proxies.
    pub(crate) ensemble: Ensemble,
    pub(crate) taps: Taps,
}

impl TappedEnsemble {
    /// Creates the members described by `spec`, without starting them.
    pub(crate) fn create(spec: EnsembleSpec) -> Result<Self, Failure> {
        let mut ensemble = spec.create()?;
        let servers: Vec<_> =
            ensemble.members().map(|m| (m.id(), m.quorum_port(), m.election_port())).collect();
        let taps = Taps::open(&servers)?;
        for (dialler, ..) in &servers {
            for (acceptor, ..) in servers.iter().filter(|(id, ..)| id != dialler) {
                let quorum = taps.port(*dialler, *acceptor, Port::Quorum);
                let election = taps.port(*dialler, *acceptor, Port::Election);
                let address = ensemble.member(*acceptor).address(quorum, election);
                ensemble.member_mut(*dialler).set_address_of(*acceptor, &address);
            }
        }
        Ok(Self { ensemble, taps })
    }

    /// Starts a server and waits until its election port is open.
    pub(crate) fn spawn(&mut self, id: u8) -> Result<(), Failure> {
        self.ensemble.server_mut(id).spawn()?;
        let port = self.ensemble.member(id).election_port();
        let opened =
            try_eventually("an election port", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok());
        opened.map(drop).map_err(|waited| {
            let server = self.ensemble.server_mut(id);
            let state = match server.exited() {
                Ok(Some(status)) => format!("the process exited with {status}"),
                _ => "the process is still running".to_owned(),
            };
            format!("server {id}, port {port}: {waited}; {state}; log tail:\n{}", server.log_tail(40)).into()
        })
    }

    /// Returns the traffic recorded on a learner's most recent connection to its leader.
    pub(crate) fn last_capture_of(&self, learner: u8) -> Option<Capture> {
        self.taps.last(Port::Quorum, learner)
    }

    /// Waits until the traffic on a learner's most recent connection to its leader contains a message of type
    /// `what` that satisfies `test`.
    pub(crate) fn wait_for_message(
        &self,
        learner: u8,
        what: &str,
        test: impl Fn(&Line) -> bool,
    ) -> Result<(), Failure> {
        let is_it = |line: &Line| line.kind == what && test(line);
        let said = |capture: &Capture| transcript::lines(capture).is_ok_and(|lines| lines.iter().any(is_it));
        Ok(try_eventually(what, || self.last_capture_of(learner).is_some_and(|capture| said(&capture)))?)
    }

    /// Returns how the leader synchronized a learner on their most recent connection: DIFF, TRUNC or SNAP.
    pub(crate) fn sync_of(&self, learner: u8) -> Result<String, Failure> {
        let capture =
            self.last_capture_of(learner).ok_or("no quorum connection was captured for the learner")?;
        let lines = transcript::lines(&capture)?;
        let mut words = lines.iter().filter(|line| line.side == Side::Acceptor).map(|line| &line.kind);
        let sync = words.find(|what| ["DIFF", "TRUNC", "SNAP"].contains(&what.as_str()));
        Ok(sync.ok_or("the learner received no DIFF, TRUNC or SNAP")?.clone())
    }
}
