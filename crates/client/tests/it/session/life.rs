//! Tests of the session lifecycle, from connecting to closing.

use crate::session::against::Server;
use std::time::Duration;
use zabra_client::{Client, Error, EventType, SessionId, SessionState};

pub(crate) async fn requests_are_answered_in_order(server: &mut Server) {
    let client = server.client().await;
    assert_eq!(client.state(), SessionState::Connected);
    client.create("/n", b"".as_slice()).await.unwrap();
    let sets: Vec<_> = (0..1000).map(|n: u32| client.set("/n", n.to_string()).send()).collect();
    let last = client.get("/n").send();
    for (n, set) in sets.into_iter().enumerate() {
        assert_eq!(set.await.unwrap().version, n as i32 + 1);
    }
    assert_eq!(&*last.await.unwrap().0, b"999");
    client.close().await.unwrap();
    assert_eq!((client.state(), client.session_id()), (SessionState::Closed, SessionId::NONE));
    assert!(matches!(client.get("/n").await, Err(Error::SessionClosed { .. })));
}

pub(crate) async fn session_and_watches_survive_a_server_restart(server: &mut Server) {
    // The session must outlast the start of a JVM on a busy machine.
    let client = server.client_with(Client::builder().session_timeout(Duration::from_secs(40))).await;
    client.create("/n", b"1".as_slice()).await.unwrap();
    let (_, data) = client.get("/n").watch().await.unwrap();
    let (none, exists) = client.exists("/later").watch().await.unwrap();
    assert_eq!(none, None);
    let (_, children) = client.children("/n").watch().await.unwrap();
    let session = client.session_id();
    let mut states = client.states();
    server.crash_and_restart().await;
    assert_eq!(states.next().await, Some(SessionState::Disconnected));
    assert_eq!(states.next().await, Some(SessionState::Connected));
    assert_eq!(client.session_id(), session);
    // The client restores its watches before any request, so they are set once this completes.
    client.sync("/").await.unwrap();
    let other = server.client().await;
    other.create("/later", b"".as_slice()).await.unwrap();
    other.set("/n", b"2".as_slice()).await.unwrap();
    other.create("/n/c", b"".as_slice()).await.unwrap();
    assert_eq!(exists.await.kind, EventType::NodeCreated);
    assert_eq!(data.await.kind, EventType::NodeDataChanged);
    assert_eq!(children.await.kind, EventType::NodeChildrenChanged);
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_timeout_error_includes_the_last_connection_error() {
    let port = zabra_testkit::free_port().unwrap();
    let builder = Client::builder().connect_within(Duration::from_millis(300));
    let error = builder.connect(&format!("127.0.0.1:{port}")).await.unwrap_err();
    let Error::CannotConnect { last, .. } = &error else { panic!("{error:?}") };
    assert!(last.contains("refused"), "{last}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_retry_does_not_hide_why_the_previous_connection_failed() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    // Later connections stay in the listener's backlog.
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        std::io::Write::write_all(&mut stream, b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
        (listener, stream)
    });
    let builder = Client::builder().connect_timeout(Duration::MAX).connect_within(Duration::from_secs(3));
    let error = builder.connect(&address).await.unwrap_err().to_string();
    assert!(error.contains("an HTTP response"), "{error}");
    server.join().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn client_works_with_timeouts_set_to_duration_max() {
    let server = zabra_embedded::Server::start().await.unwrap();
    let endless = Client::builder()
        .session_timeout(Duration::MAX)
        .connect_timeout(Duration::MAX)
        .connect_within(Duration::MAX);
    let client = endless.clone().connect(&server.connect_string()).await.unwrap();
    server.cut_all().await;
    client.sync("/").await.unwrap_or_else(|error| assert!(error.is_connection_lost(), "{error}"));
    client.close().await.unwrap();
    let nowhere = endless.start("127.0.0.1:1").unwrap();
    nowhere.close().await.unwrap();
}
