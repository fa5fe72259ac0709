//! Each revocation ends everything that a user's earlier credentials have obtained.
//!
//! Test tags: slow

use std::io::Read as _;
use std::time::Duration;

use base64::Engine as _;
use serde_json::Value;

use crate::accounts::log_in;
use crate::cloud::Cloud;
use crate::consoles::open;
use crate::downloads::request;
use crate::networks::id;
use crate::user::{User, text};

/// Posts to a route of the console, and returns the status and the body.
fn post(user: &User, route: &str, header: (&str, &str), body: &str) -> (u16, String) {
    let agent: ureq::Agent =
        ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build().into();
    let url = user.endpoint.replace("/api", route);
    let mut response = agent.post(url).header(header.0, header.1).send(body).unwrap();
    (response.status().as_u16(), response.body_mut().read_to_string().unwrap())
}

fn login_ticket(user: &User) -> impl Fn() -> bool {
    let keys = base64::engine::general_purpose::STANDARD.encode(format!("{}:{}", user.key, user.secret));
    let (status, ticket) = post(user, "/v1/ticket", ("Authorization", &format!("Basic {keys}")), "");
    assert_eq!(status, 200, "{ticket}");
    move || post(user, "/v1/enter", ("Accept", "*/*"), &ticket).0 == 200
}

/// Logs in as a user whose password is its name, and returns the value of the `Cookie` header.
fn session_cookies(user: &User, name: &str) -> String {
    let login = [("command", "login"), ("username", name), ("password", name)];
    let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let response = agent.post(&user.endpoint).send_form(login).unwrap();
    let cookies = response.headers().get_all("set-cookie").iter();
    Vec::from_iter(cookies.map(|it| it.to_str().unwrap().split(';').next().unwrap())).join("; ")
}

#[test]
fn each_revocation_ends_sessions_tickets_consoles_and_download_urls() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let mut ada = admin.create_account("ada");
    let (vm, zone) = (id(&ada.deploy(&[])), admin.zone());
    let record = ada.send("listUsers")["user"][0].clone();
    let (user, account) = (id(&record), text(&record["accountid"]));
    let file = data.path().join("image");
    std::fs::write(&file, "anything").unwrap();
    let owner = format!("account=ada domainid={}", text(&record["domainid"]));
    let upload =
        format!("uploadVolume name=data format=RAW zoneid={zone} {owner} url=file://{}", file.display());
    let extract =
        format!("extractVolume id={} zoneid={zone} mode=HTTP_DOWNLOAD", id(&admin.send(&upload)["volume"]));

    for (commands, revokes) in [
        (vec![format!("updateUser id={user} email=new"), format!("enableUser id={user}")], false),
        (vec![format!("updateUser id={user} password=ada")], true),
        (vec![format!("lockUser id={user}"), format!("enableUser id={user}")], true),
        (vec![format!("lockAccount id={account}"), format!("enableAccount id={account}")], true),
        (vec![format!("registerUserKeys id={user}")], true),
        (vec![format!("deleteUser id={user}")], true),
    ] {
        let console = || {
            let answer =
                ada.send(&format!("createConsoleEndpoint virtualmachineid={vm} type=serial forced=true"));
            text(&answer["consoleendpoint"]["url"]).to_owned()
        };
        let (session, ticket) = (log_in(&ada.endpoint, "ada"), login_ticket(&ada));
        let (unused, (status, _, mut held)) = (console(), open(&console()));
        let url = text(&ada.send(&extract)["volume"]["url"]).to_owned();
        let downloads = || request("HEAD", &url, "").0.starts_with("http/1.1 200");
        assert!(status == 101 && session() && downloads());

        let answers: Vec<_> = commands.iter().map(|command| admin.send(command)).collect();
        if revokes {
            held.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            let mut rest = Vec::new();
            while !String::from_utf8_lossy(&rest).contains("no longer have access") {
                assert_eq!((&mut held).take(1).read_to_end(&mut rest).unwrap(), 1, "{commands:?}");
            }
        }
        assert_eq!([session(), ticket(), open(&unused).0 == 101, downloads()], [!revokes; 4], "{commands:?}");
        drop(ticket);
        if let [Value::String(key), Value::String(secret)] =
            ["apikey", "secretkey"].map(|it| &answers[0]["userkeys"][it])
        {
            ada = ada.with_keys(key.clone(), secret.clone());
        }
    }
}

#[test]
fn new_keys_spare_only_the_calling_session() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let ada = User::admin(&cloud).create_account("ada");
    let user = id(&ada.send("listUsers")["user"][0]);
    let cookies = session_cookies(&ada, "ada");
    for (route, body) in [
        (format!("/api?command=registerUserKeys&id={user}"), String::new()),
        ("/v1/command".into(), format!(r#"{{"command":"registerUserKeys","parameters":{{"id":"{user}"}}}}"#)),
    ] {
        let other = log_in(&ada.endpoint, "ada");
        assert_eq!(post(&ada, &route, ("Cookie", &cookies), &body).0, 200);
        assert_eq!((post(&ada, "/api?command=listZones", ("Cookie", &cookies), "").0, other()), (200, false));
    }
}

#[test]
fn console_tab_cannot_use_or_end_the_session_of_another_user() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (ada, bob) = (admin.create_account("ada"), admin.create_account("bob"));
    let cookies = session_cookies(&ada, "ada");
    let agent: ureq::Agent =
        ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build().into();
    for route in ["/v1/command", "/v1/ticket", "/api?command=logout"] {
        for (shown, expected) in [(&bob, 401), (&ada, 200)] {
            let request = agent.post(ada.endpoint.replace("/api", route)).header("Cookie", &cookies);
            let request = request.header("X-Console-User", id(&shown.send("listUsers")["user"][0]));
            let body = if route == "/v1/command" { r#"{"command":"listZones","parameters":{}}"# } else { "" };
            assert_eq!(request.send(body).unwrap().status(), expected, "{route}");
        }
    }
}
