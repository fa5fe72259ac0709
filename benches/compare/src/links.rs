//! Proxies on the links between the members of an ensemble.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use zabra_testkit::{Ensemble, Proxy};

/// Makes each member reach the others through the proxies that `link_to` starts.
pub(crate) fn proxy_links(
    ensemble: &mut Ensemble,
    link_to: impl Fn(SocketAddr) -> io::Result<Proxy>,
) -> io::Result<Vec<Proxy>> {
    let start = |port| link_to(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let mut proxies = Vec::new();
    for id in 1..=3 {
        let member = ensemble.member(id);
        let (quorum, election) = (start(member.quorum_port())?, start(member.election_port())?);
        let address = member.address(quorum.addr().port(), election.addr().port());
        for other in ensemble.members_mut().filter(|other| other.id() != id) {
            other.set_address_of(id, &address);
        }
        proxies.extend([quorum, election]);
    }
    Ok(proxies)
}
