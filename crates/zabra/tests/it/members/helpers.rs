//! Helpers for Zabra and mixed ensembles with static membership.

use std::time::Duration;

use zabra_client::RetryPolicy;
use zabra_client::blocking::Client;
use zabra_testkit::{
    Ensemble, EnsembleSpec, Program, ServerProcess, ServerSpec, four_letter, try_eventually,
};

use crate::members::TEST_TIMEOUT;

/// Returns the spec for `count` Zabra voters, with timeouts long enough for a busy machine.
pub(crate) fn voters(count: u8) -> EnsembleSpec {
    let zabra = Program::Native(vec![crate::zabra_bin().into(), "server".into()]);
    let spec = EnsembleSpec::new(ServerSpec::new(zabra), count).with("tickTime", "500");
    spec.with("initLimit", "120").with("syncLimit", "60").with("maxSessionTimeout", "120000")
}

/// Starts the given servers and waits until they are serving.
pub(crate) fn start(ensemble: &mut Ensemble, ids: &[u8]) {
    ids.iter().for_each(|id| ensemble.server_mut(*id).spawn().unwrap());
    ids.iter().for_each(|id| ensemble.server_mut(*id).wait_serving().unwrap());
}

/// Sets the address of server `id` in every member's configuration.
pub(crate) fn set_address(ensemble: &mut Ensemble, id: u8, address: &str) {
    ensemble.members_mut().for_each(|member| member.set_address_of(id, address));
}

/// Connects a client to one server. The client retries requests across leader elections.
pub(crate) fn connect(server: &ServerProcess, session_timeout: Duration) -> Client {
    let again = RetryPolicy::forever(Duration::from_millis(50)).within(TEST_TIMEOUT);
    let builder =
        Client::builder().retry(again).session_timeout(session_timeout).connect_within(TEST_TIMEOUT);
    builder.connect_blocking(&server.addr().to_string()).unwrap()
}

/// Runs `requests` in a session that has ended on return. A dropped client closes its session in the background, and
/// that transaction would race with the test's next step, such as a copy of the log.
fn in_session<T>(server: &ServerProcess, requests: impl FnOnce(&Client) -> T) -> T {
    let client = connect(server, TEST_TIMEOUT);
    let result = requests(&client);
    // An election can interrupt the close.
    let _unconfirmed = client.close();
    result
}

pub(crate) fn write(server: &ServerProcess, path: &str) {
    in_session(server, |client| client.create(path, "kept").idempotent().wait().unwrap());
}

pub(crate) fn has(server: &ServerProcess, path: &str) -> bool {
    in_session(server, |client| {
        client.sync("/").wait().unwrap();
        client.exists(path).wait().unwrap().is_some()
    })
}

#[track_caller]
pub(crate) fn wait_until(server: &ServerProcess, what: &str, condition: impl Fn(&ServerProcess) -> bool) {
    if let Err(message) = try_eventually(what, || condition(server)) {
        panic!("{message}\n{}", server.log_tail(60));
    }
}

/// Waits until `mntr` reports `value` for the metric `name`.
pub(crate) fn wait_for_metric(server: &ServerProcess, name: &str, value: impl ToString) {
    let wanted = format!("zk_{name}\t{}", value.to_string());
    wait_until(server, &wanted, |server| {
        four_letter(server.addr(), "mntr", TEST_TIMEOUT)
            .is_ok_and(|told| told.lines().any(|line| line == wanted))
    });
}
