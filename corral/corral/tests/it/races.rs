//! Conflicting requests that reach two API servers at once.
//!
//! Test tags: slow, serial

use zabra_testkit::eventually;

use crate::hosts::JoinedCloud;
use crate::networks::{id, split};
use crate::user::User;

/// Sends one command to each server at once, and returns how many succeed.
fn race(servers: &[User; 2], lines: &[String; 2]) -> usize {
    let start = std::sync::Barrier::new(2);
    let send = |server: &User, line: &str| {
        let (command, parameters) = line.split_once(' ').unwrap();
        start.wait();
        let result = server.call(command, &split(parameters));
        assert!(matches!(result, Ok(_) | Err((431 | 536, _))), "{line}: {result:?}");
        usize::from(result.is_ok())
    };
    std::thread::scope(|scope| {
        let other = scope.spawn(|| send(&servers[1], &lines[1]));
        send(&servers[0], &lines[0]) + other.join().unwrap()
    })
}

#[test]
fn only_one_of_two_conflicting_requests_succeeds() {
    let hosts = JoinedCloud::new();
    let clouds = [hosts.start("records", "api,controller,agent"), hosts.start("b", "api")];
    let servers = clouds.each_ref().map(User::admin);
    servers[0].send("updateConfiguration name=network.overlay value=true");
    let deploy = format!("{} startvm=false", servers[0].deploy_line());
    for round in 0..8 {
        let group = id(&servers[0].send(&format!("createSecurityGroup name=g{round}"))["securitygroup"]);
        eventually("the other server has the group", || {
            servers[1].count(&format!("listSecurityGroups id={group}")) == 1
        });
        for lines in [
            [format!("{deploy} name=web{round}"), format!("{deploy} name=Web{round}")],
            [format!("{deploy} securitygroupids={group}"), format!("deleteSecurityGroup id={group}")],
        ] {
            assert_eq!(race(&servers, &lines), 1, "{lines:?}");
        }
    }
}
