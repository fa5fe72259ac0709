//! The access rules that the admin commands and the console share.

use std::time::{Duration, Instant};

use zabra_proto::AclEntry;
use zabra_testkit::{RawClient, RawRequest};
use zabra_types::Perms;

use super::{Response, Server, TEST_TIMEOUT, head, send};

const PASSWORDS: &str = "admin.consolePassword=secret\nDigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

#[test]
fn admin_commands_do_not_treat_a_proxied_request_as_local() {
    for lines in ["", "IPAuthenticationProvider.usexforwardedfor=true"] {
        let server = Server::start("", lines);
        let status = |line: &str, origin: &str| {
            let text = format!("{line} HTTP/1.0\r\nAuthorization: ip\r\n{origin}\r\n\r\n");
            Response::read(send(server.admin, &text)).status
        };
        let check = |line: &str| {
            for origin in [
                "Host: localhost\r\nX-Forwarded-For: 10.9.9.9",
                "Host: localhost\r\nX-Forwarded-For: 127.0.0.1, 10.9.9.9",
                "Host: localhost\r\nForwarded: for=10.9.9.9",
                "Host: localhost\r\nX-Real-IP: 10.9.9.9",
                "Host: example.com",
            ] {
                assert_eq!(status(line, origin), 403, "{line} with {origin}");
            }
            assert_eq!(status(line, "Host: localhost"), 200, "{line}");
        };
        check("POST /commands/reload");
        let acl = [AclEntry { perms: Perms::ALL, scheme: Some("ip".into()), id: Some("127.0.0.1".into()) }];
        let mut zk = RawClient::connect(server.clients, 60_000).unwrap().0;
        assert_eq!(zk.call(&RawRequest::set_acl("/", Some(&acl), -1)).unwrap().err, 0);
        check("POST /commands/reload");
        check("POST /commands/set_limit?name=a&rule=rate%3D1000");
        check("GET /commands/snapshot?streaming=false");
    }
}

#[test]
fn wrong_passwords_are_throttled_without_locking_out_other_clients() {
    let server = Server::start("", PASSWORDS);
    for (port, line, user, guesser) in [
        (server.admin, "GET /api/v1/login", "admin", 1),
        (server.admin, "GET /commands/limits", "super", 2),
        (server.clients, "GET /commands/limits", "super", 3),
    ] {
        let status = |password: &str, client: Option<u8>| {
            let origin =
                client.map_or(String::new(), |client| format!("X-Forwarded-For: 192.0.2.{client}\r\n"));
            Response::read(send(
                port,
                &head(line, &format!("Authorization: digest {user}:{password}\r\n{origin}")),
            ))
            .status
        };
        let answered = (0..300).position(|guess| status(&format!("guess{guess}"), Some(guesser)) == 429);
        assert!(answered.is_some_and(|answered| answered >= 10), "{line}: {answered:?}");
        assert_eq!([status("secret", Some(9)), status("secret", None)], [200, 200], "{line}");
        let begun = Instant::now();
        while guesser == 3 && status("secret", Some(guesser)) != 200 {
            assert!(begun.elapsed() < TEST_TIMEOUT, "the client stays locked out");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}
