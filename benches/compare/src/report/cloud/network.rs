//! Delayed links between the members. They are TCP proxies, which need neither root nor the kernel's netem.

use super::timing::{calibrate, in_real_time};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};
use zabra_testkit::Proxy;

#[derive(Clone, Copy)]
pub(super) struct Network {
    /// The sum of the delays in both directions.
    delay: Duration,
}

/// A connection to a thread that echoes what it receives.
pub(super) struct RoundTripProbe {
    stream: TcpStream,
    _link: Option<Proxy>,
}

impl Network {
    pub(super) fn new(round_trip: Duration) -> io::Result<Self> {
        let mut probe = RoundTripProbe::start(Some(Self { delay: round_trip }))?;
        Ok(Self { delay: in_real_time(|| calibrate(round_trip, || probe.time()))? })
    }

    pub(super) fn link_to(self, target: SocketAddr) -> io::Result<Proxy> {
        let proxy = Proxy::to(target).wait_for_target(Duration::from_secs(10));
        in_real_time(|| proxy.delay_by(self.delay / 2).start())
    }
}

impl RoundTripProbe {
    /// Connects through `network`, or directly as the clients do.
    pub(super) fn start(network: Option<Network>) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let addr = listener.local_addr()?;
        let link = network.map(|network| network.link_to(addr)).transpose()?;
        let stream = TcpStream::connect(link.as_ref().map_or(addr, Proxy::addr))?;
        let (mut far, _) = listener.accept()?;
        let echo = move || while far.read_exact(&mut [0]).and_then(|()| far.write_all(&[0])).is_ok() {};
        in_real_time(|| Ok(std::thread::spawn(echo)))?;
        Ok(Self { stream, _link: link })
    }

    pub(super) fn time(&mut self) -> io::Result<Duration> {
        let begun = Instant::now();
        self.stream.write_all(&[0])?;
        self.stream.read_exact(&mut [0])?;
        Ok(begun.elapsed())
    }
}
