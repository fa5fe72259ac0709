//! Alerts, webhooks, the failover reserve and rebalancing, through the command line.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Value, json};
use zabra_testkit::{eventually, free_ports};

use crate::cloud::{Cloud, corral};
use crate::user::{User, text};

/// A webhook receiver on the loopback interface.
struct Receiver {
    url: String,
    /// The HTTP status of the next responses.
    status: Arc<AtomicU16>,
    requests: mpsc::Receiver<(BTreeMap<String, String>, String)>,
}

impl Receiver {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/hook/private-token", listener.local_addr().unwrap());
        let (status, (sender, requests)) = (Arc::new(AtomicU16::new(204)), mpsc::channel());
        let shared = Arc::clone(&status);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = BufReader::new(stream.unwrap());
                let lines = stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty());
                let headers: BTreeMap<_, _> = lines
                    .filter_map(|line| {
                        line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned()))
                    })
                    .collect();
                let mut body = vec![0; headers["content-length"].parse().unwrap()];
                stream.read_exact(&mut body).unwrap();
                let status = shared.load(Ordering::SeqCst);
                let response =
                    format!("HTTP/1.1 {status} Status\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n");
                let _ = stream.get_mut().write_all(response.as_bytes());
                let _ = sender.send((headers, String::from_utf8(body).unwrap()));
            }
        });
        Self { url, status, requests }
    }

    fn answer_with(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }

    /// Waits for the next request and verifies its signature. Returns its id and its body.
    fn next(&self, secret: &str) -> (String, Value) {
        let (headers, body) = self.requests.recv_timeout(Duration::from_secs(90)).unwrap();
        let key = STANDARD.decode(secret.trim().strip_prefix("whsec_").unwrap()).unwrap();
        let signed = format!("{}.{}.{body}", headers["webhook-id"], headers["webhook-timestamp"]);
        let tag = STANDARD.decode(headers["webhook-signature"].strip_prefix("v1,").unwrap()).unwrap();
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, &key), signed.as_bytes(), &tag).unwrap();
        (headers["webhook-id"].clone(), serde_json::from_str(&body).unwrap())
    }
}

fn json_of(cloud: &Cloud, line: &str) -> Value {
    serde_json::from_str(&cloud.line_ok(line)).unwrap()
}

// Test tags: slow
#[test]
fn replaced_webhook_keeps_its_secret_unless_it_gets_a_new_one() {
    let data = tempfile::tempdir().unwrap();
    let (cloud, receiver) = (Cloud::start(data.path()), Receiver::start());
    let secret = cloud.line_ok(&format!("alerts webhook add pager {}/old --replace", receiver.url));
    let replace = format!("alerts webhook add pager {} --replace", receiver.url);
    let verify = |secret: &str| {
        cloud.line_ok("alerts webhook test pager");
        assert_eq!(receiver.next(secret).1["type"], "alert.test");
    };
    let printed = cloud.line_ok(&replace);
    verify(&secret);
    assert_eq!(printed, "pager  changed\n");
    let renewed = cloud.line_ok(&format!("{replace} --new-secret"));
    assert_ne!(renewed, secret);
    verify(&renewed);
    User::admin(&cloud).refused(
        &format!("createAlertWebhook name=new url={} replace=true", receiver.url),
        431,
        "secret",
    );
}

#[test]
fn alerts_reach_a_webhook_signed_and_in_order_after_a_failed_attempt() {
    let data = tempfile::tempdir().unwrap();
    let (cloud, receiver) = (Cloud::start(data.path()), Receiver::start());
    let admin = User::admin(&cloud);
    assert_eq!(cloud.line_ok("alerts"), "There are no alerts.\n");
    let secret = cloud.line_ok(&format!("alerts webhook add pager {}", receiver.url));
    assert!(cloud.line_err(&format!("alerts webhook add pager {}", receiver.url)).contains("already exists"));
    assert!(cloud.line_err("alerts webhook add other file:///hook").contains("http://"));
    assert_eq!(cloud.line_ok("alerts webhook test pager"), "pager  delivered\n");
    receiver.answer_with(307);
    assert!(cloud.line_err("alerts webhook test pager").contains("HTTP status 307"));
    assert_eq!([(); 2].map(|()| receiver.next(&secret).1["type"].clone()), ["alert.test", "alert.test"]);

    receiver.answer_with(500);
    admin.ok("generateAlert", &[("type", "100"), ("name", "BACKUP"), ("description", "The backup failed.")]);
    let (id, raised) = receiver.next(&secret);
    receiver.answer_with(200);
    assert_eq!(
        (&raised["type"], &raised["data"]["summary"]),
        (&json!("alert.raised"), &json!("The backup failed."))
    );
    let alert = text(&raised["data"]["id"]);
    assert!(cloud.line_ok("alerts").contains("warning  manual"));
    assert_eq!(admin.ok("listAlerts", &[("type", "100")])["alert"][0]["id"], alert);
    cloud.line_ok(&format!("alerts archive {}", &alert[..8]));
    assert_eq!(receiver.next(&secret), (id, raised.clone()));
    let cleared = receiver.next(&secret).1;
    assert_eq!((&cleared["type"], text(&cleared["data"]["id"])), (&json!("alert.cleared"), alert));
    assert_eq!(admin.ok("listAlerts", &[]), json!({}));
    assert_eq!(json_of(&cloud, "alerts --all --json")[0]["state"], "Cleared");
    assert_eq!(admin.call("deleteAlerts", &[]).unwrap_err().0, 431);
    admin.ok("deleteAlerts", &[("ids", alert)]);
    assert_eq!(admin.ok("listAlertHistory", &[]), json!({}));

    for command in ["listAlertWebhooks", "listAlertDeliveries", "listEvents", "listAsyncJobs"] {
        let answer = admin.ok(command, &[]).to_string();
        assert!(!answer.contains("private-token") && !answer.contains("whsec_"), "{answer}");
    }
    assert!(cloud.line_ok("rebalance").starts_with("There is nothing to move"));
}

#[test]
#[ignore = "takes over a minute"]
fn cloud_is_rebalanced_keeps_its_reserve_and_reports_the_loss_of_its_alerter() {
    let data = tempfile::tempdir().unwrap();
    let key = data.path().join("corral.key");
    std::fs::write(&key, corral(Path::new("/")).arg("key").output().unwrap().stdout).unwrap();
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_ports(7).unwrap().start));
    let start = |number: usize, roles: &str| {
        Cloud::spawn(&data.path().join(number.to_string()), |up| {
            up.args(["--pretend", "--hosts", &addresses.join(","), "--address", &addresses[number]]);
            up.arg("--key").arg(&key).args(["--only", roles])
        })
    };
    // The first host becomes the controller and the alerter, because it is the only candidate.
    let [first, second, cloud] =
        [start(0, "agent,controller"), start(1, "agent"), start(2, "api,storage")].map(Cloud::ready);
    let receiver = Receiver::start();
    let secret = cloud.line_ok(&format!("alerts webhook add pager {}", receiver.url));
    let host = |number: &str| std::fs::read_to_string(data.path().join(number).join("host.id")).unwrap();

    cloud.add_image("debian");
    cloud.line_ok("set mem.overprovisioning.factor 0.14");
    cloud.line_ok(&format!("host drain {} --no-wait", host("1")));
    (0..4).for_each(|_| _ = cloud.line_ok("run debian --size large"));
    cloud.line_ok(&format!("host return {}", host("1")));
    assert!(cloud.line_ok("rebalance").ends_with("To run the plan, pass --yes.\n"));
    let [planned, done] =
        ["rebalance --json", "rebalance --json --yes"].map(|line| json_of(&cloud, line)[0].clone());
    assert_eq!((planned["migrations"].as_array().unwrap().len(), &done["status"]), (2, &json!("COMPLETED")));
    assert!(cloud.line_ok("rebalance").starts_with("There is nothing to move"));
    cloud.line_ok("set ha.reserve.hosts 1");
    let refusal = cloud.line_err("run debian --size large");
    assert!(
        refusal.contains("reserved for the failure of 1 host") && refusal.contains("corral rm "),
        "{refusal}"
    );

    receiver.answer_with(503);
    cloud.line_ok("api generateAlert type=100 name=A description=a");
    let waiting = receiver.next(&secret);
    assert!(second.end("TERM"));
    let _second = start(1, "agent,controller").ready();
    drop(first);
    receiver.requests.try_iter().for_each(drop);
    receiver.answer_with(200);
    assert_eq!(receiver.next(&secret), waiting, "the new alerter sends the old one's message");
    let raised = receiver.next(&secret).1;
    assert_eq!(
        (text(&raised["data"]["kind"]), text(&raised["data"]["resource"]["id"])),
        ("host-down", &*host("0"))
    );
    assert_eq!(json_of(&cloud, "alerts --json").as_array().unwrap().len(), 2);
    let on_second = format!("api listVirtualMachines state=Running hostid={}", host("1"));
    eventually("all VMs run on the second host", || {
        (json_of(&cloud, &on_second)["count"] == 4).then_some(())
    });

    let _first = start(0, "agent,controller").ready();
    let cleared = receiver.next(&secret).1;
    assert_eq!((text(&cleared["type"]), &cleared["data"]["id"]), ("alert.cleared", &raised["data"]["id"]));
}
