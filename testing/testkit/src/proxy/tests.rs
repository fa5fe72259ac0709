use std::sync::mpsc;

use super::*;
use crate::port::free_port;

/// The timeout for socket reads. It only expires if a test is failing.
const TIMEOUT: Duration = Duration::from_secs(30);

fn listen() -> (TcpListener, ProxyBuilder) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let builder = Proxy::to(listener.local_addr().unwrap());
    (listener, builder)
}

fn dial(proxy: &Proxy) -> TcpStream {
    let client = TcpStream::connect(proxy.addr()).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    client
}

/// Opens a connection through the proxy, sends one byte in each direction, and returns the client and server
/// ends.
fn connect(proxy: &Proxy, listener: &TcpListener) -> (TcpStream, TcpStream) {
    let client = dial(proxy);
    let (server, _) = listener.accept().unwrap();
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_passes(&client, &server);
    assert_passes(&server, &client);
    (client, server)
}

fn assert_passes(mut from: &TcpStream, mut to: &TcpStream) {
    from.write_all(b"x").unwrap();
    let mut byte = [0];
    to.read_exact(&mut byte).unwrap();
    assert_eq!(&byte, b"x");
}

fn assert_closed(mut socket: &TcpStream) {
    match socket.read(&mut [0]) {
        Ok(len) => assert_eq!(len, 0, "data arrived"),
        Err(error) => assert_eq!(error.kind(), io::ErrorKind::ConnectionReset),
    }
}

#[test]
fn proxy_forwards_data_and_end_of_stream() {
    let (listener, builder) = listen();
    let proxy = builder.start().unwrap();
    let (mut client, mut server) = connect(&proxy, &listener);
    let sent: Vec<u8> = (0..5 * CHUNK_LEN).map(|n| (n % 251) as u8).collect();
    let mut received = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| {
            server.write_all(&sent).unwrap();
            server.shutdown(Shutdown::Write).unwrap();
        });
        client.read_to_end(&mut received).unwrap();
    });
    assert!(received == sent);
}

#[test]
fn proxy_can_close_one_connection_or_all() {
    let (listener, builder) = listen();
    let proxy = builder.start().unwrap();
    let (first, second) = (connect(&proxy, &listener), connect(&proxy, &listener));
    proxy.connections()[0].cut();
    assert_closed(&first.0);
    assert_closed(&first.1);
    assert_passes(&second.0, &second.1);
    proxy.cut();
    assert_closed(&second.0);
    let (client, _server) = connect(&proxy, &listener);
    drop(proxy);
    assert_closed(&client);
}

#[test]
fn proxy_set_to_refuse_connections_keeps_existing_ones_open() {
    let (listener, builder) = listen();
    let proxy = builder.start().unwrap();
    let (client, server) = connect(&proxy, &listener);
    proxy.refuse();
    assert_closed(&dial(&proxy));
    proxy.heal();
    assert_passes(&client, &server);
    connect(&proxy, &listener);
}

#[test]
fn proxy_in_black_hole_mode_passes_data_to_its_hook_and_then_discards_it() {
    let (listener, builder) = listen();
    let (sender, seen) = mpsc::channel();
    let new_hook = move || {
        let sender = sender.clone();
        move |direction, chunk: &[u8]| {
            let _ = sender.send((direction, chunk[0]));
            Verdict::Forward
        }
    };
    let proxy = builder.hook(new_hook).start().unwrap();
    let (mut client, server) = connect(&proxy, &listener);
    assert_eq!(
        seen.try_iter().collect::<Vec<_>>(),
        [(Direction::ToServer, b'x'), (Direction::ToClient, b'x')]
    );
    proxy.black_hole();
    // Once the hook sees the second byte, the proxy has finished with the first and kept the connection.
    for byte in *b"ab" {
        client.write_all(&[byte]).unwrap();
        assert_eq!(seen.recv_timeout(TIMEOUT).unwrap(), (Direction::ToServer, byte));
    }
    proxy.heal();
    assert_closed(&server);
    connect(&proxy, &listener);
}

#[test]
fn proxy_hook_keeps_state_per_connection_and_can_close_it() {
    let (listener, builder) = listen();
    let cut_third_chunk = || {
        let mut chunks = 0;
        move |_, _: &[u8]| {
            chunks += 1;
            if chunks == 3 { Verdict::Cut } else { Verdict::Forward }
        }
    };
    let proxy = builder.hook(cut_third_chunk).start().unwrap();
    for _ in 0..2 {
        let (client, mut server) = connect(&proxy, &listener);
        server.write_all(b"lost").unwrap();
        assert_closed(&client);
    }
}

#[test]
fn proxy_waits_for_target_to_listen_only_if_configured() {
    let target = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port().unwrap()));
    let impatient = Proxy::to(target).start().unwrap();
    assert_closed(&dial(&impatient));
    let patient = Proxy::to(target).wait_for_target(TIMEOUT).start().unwrap();
    let client = dial(&patient);
    thread::sleep(3 * RETRY_INTERVAL);
    let (server, _) = TcpListener::bind(target).unwrap().accept().unwrap();
    assert_passes(&server, &client);
}

#[test]
fn proxy_with_a_delay_keeps_the_order_and_delivers_everything_before_it_closes() {
    let (listener, builder) = listen();
    let proxy = builder.delay_up_to(Duration::from_millis(20)).start().unwrap();
    let (mut client, mut server) = connect(&proxy, &listener);
    for byte in 0..50 {
        server.write_all(&[byte]).unwrap();
        thread::sleep(Duration::from_millis(1));
    }
    drop(server);
    let mut received = Vec::new();
    client.read_to_end(&mut received).unwrap();
    assert_eq!(received, Vec::from_iter(0..50));
}
