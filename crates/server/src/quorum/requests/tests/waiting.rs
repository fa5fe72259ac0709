//! Tests for clients that connect while there is no leader.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use zabra_net::transport::Stream;
use zabra_node::{Serving, SessionTracker};
use zabra_proto::Put;
use zabra_types::{ServerId, SessionId, Zxid};
use zabra_zab::Role;

use super::super::on_role_change;
use super::world::{EPOCH, connect_request, server};
use crate::conn::serve;
use crate::options;
use crate::state::conns::{ClientPortKind, Incoming};

/// Returns a client that has sent its connect request to a server in leader election.
async fn waiting_client(core: &std::sync::Arc<crate::state::Core>) -> TcpStream {
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (stream, remote) = listener.accept().await.unwrap();
    let permit = core
        .admission
        .connection_limiter
        .acquire(remote.ip(), ClientPortKind::Plain, &core.config.listen)
        .unwrap();
    tokio::spawn(serve(
        std::sync::Arc::clone(core),
        Stream::plain(stream),
        Incoming::new(remote, ClientPortKind::Plain),
        permit,
    ));
    let mut frame = Vec::new();
    frame.put_buffer(Some(&connect_request(SessionId::NONE, Zxid::ZERO, None)));
    client.write_all(&frame).await.unwrap();
    client
}

#[tokio::test]
async fn client_connecting_during_election_is_served_afterwards() {
    let core = server(1, |config| config.sessions.local_enabled = true);
    // Set the election's start time an hour ahead, so that the client's wait for a leader cannot time out on
    // a busy machine.
    let later = core.clock.now() + Duration::from_secs(3600);
    let sessions = SessionTracker::new(ServerId::new(1), 7, core.config.sessions.tick_time);
    core.serving_state.lock().serving = Serving::member(options::serving(&core.config), sessions, later);
    let mut client = waiting_client(&core).await;
    let mut byte = [0; 1];
    while core.conns.len() == 0 {
        tokio::task::yield_now().await;
    }
    assert!(tokio::time::timeout(Duration::from_millis(20), client.read(&mut byte)).await.is_err());
    on_role_change(&core, &mut core.serving_state.lock(), Role::Leading(EPOCH));
    let mut answer = [0; 4 + 36];
    client.read_exact(&mut answer).await.unwrap();
    assert!(super::world::session_of(&answer) != SessionId::NONE);
}

#[tokio::test]
async fn client_is_disconnected_if_election_takes_too_long() {
    let core = server(1, |_| {});
    let mut client = waiting_client(&core).await;
    let mut byte = [0; 1];
    assert_eq!(client.read(&mut byte).await.unwrap(), 0, "closed without a response");
}
