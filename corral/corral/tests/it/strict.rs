//! The setting `security.trusted`, the default quotas, and the addresses that downloads and webhooks may reach.
//!
//! Test tags: slow

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::cloud::{Cloud, corral};
use crate::user::{User, text};

/// An HTTP server on the loopback interface, which gives every request the same response.
struct Server {
    address: SocketAddr,
    requests: Arc<AtomicUsize>,
}

impl Server {
    fn start(head: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self { address: listener.local_addr().unwrap(), requests: Arc::default() };
        let requests = Arc::clone(&server.requests);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                requests.fetch_add(1, Ordering::SeqCst);
                let mut stream = BufReader::new(stream.unwrap());
                let lines = stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty());
                let length =
                    lines.filter_map(|it| it.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
                let mut body = vec![0; length.last().unwrap_or(0)];
                stream.read_exact(&mut body).unwrap();
                let _ = write!(stream.get_mut(), "HTTP/1.1 {head}\r\ncontent-length: 4\r\n\r\ndisk");
            }
        });
        server
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

#[track_caller]
fn assert_has(output: &str, wanted: &str) {
    assert!(output.contains(wanted), "{wanted:?} is not in: {output}");
}

fn trusted(cloud: &Cloud, scope: &str) -> String {
    cloud.line_ok(format!("set security.trusted --show {scope}").trim()).trim().into()
}

#[test]
fn strict_option_is_obeyed_or_refused() {
    let (new, existing) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cloud = Cloud::start_with(new.path(), |up| up.args(["--pretend", "--strict"]));
    assert!(cloud.end("TERM"));
    let cloud = Cloud::start(new.path());
    assert_eq!([trusted(&cloud, ""), trusted(&cloud, "--account admin")], ["false", "false"]);
    let reset = cloud.run(&["set", "security.trusted", "--reset"]);
    assert_has(&String::from_utf8_lossy(&reset.stderr), "remove the line strict=true");
    assert_eq!([trusted(&cloud, ""), trusted(&cloud, "--account admin")], ["admins", "true"]);

    assert!(Cloud::start(existing.path()).end("TERM"));
    let refused =
        corral(existing.path()).args(["up", "--port", "0", "--pretend", "--strict"]).output().unwrap();
    assert!(!refused.status.success());
    assert_has(&String::from_utf8_lossy(&refused.stderr), "corral set security.trusted false");
}

#[test]
fn ordinary_account_cannot_take_all_addresses_by_default() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (ada, vm) = (admin.create_account("ada"), admin.tiny_vm());
    let vm: Vec<_> = vm.iter().map(|(name, id)| (*name, id.as_str())).chain([("startvm", "false")]).collect();
    for _ in 0..20 {
        ada.ok("deployVirtualMachine", &vm);
        admin.ok("deployVirtualMachine", &vm);
    }
    assert_has(&ada.call("deployVirtualMachine", &vm).unwrap_err().1, "quota of VMs: the limit is 20");
    cloud.line_ok("run hello");
    cloud.line_ok("set security.trusted true --account ada");
    ada.ok("deployVirtualMachine", &vm);
}

#[test]
fn nearest_value_decides_who_is_trusted() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let ada = User::admin(&cloud).create_account("ada");
    assert_eq!(ada.deploy(&[("name", "web")])["state"], "Running");
    assert_eq!(ada.call("listSecurityNotices", &[]).unwrap_err().0, 432);
    let own = [("name", "security.trusted"), ("value", "true")];
    assert_eq!(ada.call("updateConfiguration", &own).unwrap_err().0, 432);
    for (change, for_admin, for_ada) in [
        ("--reset", true, false),
        ("true", true, true),
        ("admins --domain ROOT", true, false),
        ("false --account admin", false, false),
        ("--reset --account admin", true, false),
        ("--reset --domain ROOT", true, true),
        ("false", false, false),
        ("true --account ada", false, true),
        ("--reset --account ada", false, false),
        ("--reset", true, false),
    ] {
        cloud.line_ok(&format!("set security.trusted {change}"));
        let shown = ["admin", "ada"].map(|name| trusted(&cloud, &format!("--account {name}")));
        assert_eq!(shown, [for_admin, for_ada].map(|it| it.to_string()), "{change}");
        let limit = &ada.ok("listResourceLimits", &[("resourcetype", "0")])["resourcelimit"][0]["max"];
        assert_eq!(*limit, if for_ada { -1 } else { 20 }, "{change}");
        let why = String::from_utf8(ada.run(&["why", "web"]).stdout).unwrap();
        assert_eq!(why.contains("cannot reach the hosts"), !for_ada, "{change}: {why}");
    }
}

#[test]
fn trusting_a_project_trusts_nothing_else() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("project add launch");
    assert_eq!(trusted(&cloud, "--project launch"), "false");
    cloud.line_ok("set security.trusted true --project launch");
    assert_has(&cloud.line_err("set vm.restart.limit 1 --project launch"), "omit --project");
    assert_eq!([trusted(&cloud, "--project launch"), trusted(&cloud, "")], ["true", "admins"]);
}

#[test]
fn script_for_the_profile_gets_an_error_that_names_the_replacement() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for rest in ["strict", "--show", "--reset"] {
        assert_has(&cloud.line_err(&format!("set security.profile {rest}")), "security.trusted has replaced");
    }
    cloud.line_err("set security.trusted true --dry-run");
    cloud.line_err("api listSecurityNotices profile=strict");
    assert_eq!(trusted(&cloud, ""), "admins");
}

#[test]
fn domain_administrator_cannot_escape_the_default_quotas() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let root = text(&admin.ok("listDomains", &[])["domain"][0]["id"]).to_owned();
    let acme = text(&admin.ok("createDomain", &[("name", "acme")])["domain"]["id"]).to_owned();
    let person = |name| ["username", "password", "firstname", "lastname", "email"].map(|field| (field, name));
    let account = |creator: &User, name, domain: &str, kind: &str| {
        creator.call(
            "createAccount",
            &[&person(name)[..], &[("domainid", domain), ("accounttype", kind)]].concat(),
        )
    };
    let [boss, stray] = [("boss", &acme), ("stray", &root)].map(|(name, domain)| {
        let created = account(&admin, name, domain, "2").unwrap();
        let keys =
            &admin.ok("registerUserKeys", &[("id", text(&created["account"]["user"][0]["id"]))])["userkeys"];
        admin.with_keys(text(&keys["apikey"]).into(), text(&keys["secretkey"]).into())
    });
    for line in
        ["max.domain.accounts 2", "max.domain.subdomains 1", "max.domain.user.vms 0", "max.account.users 1"]
    {
        cloud.line_ok(&format!("set {line}"));
    }

    let team = text(&boss.ok("createDomain", &[("name", "team"), ("parentdomainid", &acme)])["domain"]["id"])
        .to_owned();
    let refusal = boss.call("createDomain", &[("name", "deeper"), ("parentdomainid", &team)]).unwrap_err();
    assert_has(&refusal.1, "the domain acme would exceed its quota of subdomains");
    account(&boss, "ada", &team, "0").unwrap();
    assert_has(
        &account(&boss, "bob", &team, "0").unwrap_err().1,
        "the domain acme would exceed its quota of accounts",
    );
    let ada = [("account", "ada"), ("domainid", team.as_str())];
    assert_has(
        &boss.call("createUser", &[&person("eve")[..], &ada].concat()).unwrap_err().1,
        "quota of users",
    );

    let unlimit = |user: &User, kind, holder: &[(&str, &str)]| {
        user.call("updateResourceLimit", &[&[("resourcetype", kind), ("max", "-1")], holder].concat())
    };
    unlimit(&boss, "0", &ada).unwrap();
    unlimit(&boss, "0", &ada[1..]).unwrap();
    let vm = boss.tiny_vm();
    let vm: Vec<_> = vm.iter().map(|(name, id)| (*name, id.as_str())).chain(ada).collect();
    assert_has(
        &boss.call("deployVirtualMachine", &vm).unwrap_err().1,
        "the domain acme would exceed its quota of VMs",
    );
    for refused in
        [unlimit(&boss, "102", &ada), unlimit(&stray, "0", &ada), account(&stray, "bob", &root, "0")]
    {
        assert_has(&refused.unwrap_err().1, "only root administrators");
    }
    assert_has(&cloud.line_ok("quota set users unlimited --account ada --domain acme/team"), "unlimited");
    boss.ok("createUser", &[&person("eve")[..], &ada].concat());
}

#[test]
fn downloads_and_webhooks_reach_a_protected_address_only_if_it_is_allowed() {
    let data = tempfile::tempdir().unwrap();
    let (cloud, server) = (Cloud::start(data.path()), Server::start("200 OK".into()));
    let (address, url) = (server.address, format!("http://{}/disk", server.address));
    let redirector = Server::start(format!("302 Found\r\nlocation: {url}"));
    let allow = |address: SocketAddr| cloud.line_ok(&format!("set network.guest.allow {address}"));
    cloud.line_ok(&format!("alerts webhook add pager {url}"));
    let commands = |name: &str| {
        [
            format!("image add {name} {url}"),
            format!("image add {name}-moved http://{}/disk", redirector.address),
            format!("iso add {name} {url}"),
            format!("volume upload {name} {url}"),
            "alerts webhook test pager".into(),
        ]
    };
    let ada = User::admin(&cloud).create_account("ada");
    for line in commands("trusted") {
        cloud.line_ok(&line);
    }
    assert_eq!((server.requests(), redirector.requests()), (5, 1));

    allow(redirector.address);
    cloud.line_ok("set security.trusted false");
    for line in commands("strict") {
        assert_has(&cloud.line_err(&line), &format!("{address} is a protected address"));
    }
    assert_eq!((server.requests(), redirector.requests()), (5, 2));

    allow(address);
    cloud.line_ok("alerts webhook test pager");
    cloud.line_ok(&format!("image add allowed {url}"));
    let refusal = ada.run(&["image", "add", "own", &url]);
    assert_has(&String::from_utf8_lossy(&refusal.stderr), "has no public address");
}

#[test]
fn proxy_gets_no_request_for_a_protected_address() {
    let data = tempfile::tempdir().unwrap();
    let (proxy, server) = (Server::start("200 OK".into()), Server::start("200 OK".into()));
    let cloud = Cloud::start_with(data.path(), |up| {
        let up = up.arg("--pretend").env_remove("NO_PROXY").env_remove("no_proxy");
        let names = ["ALL_PROXY", "all_proxy", "HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];
        up.envs(names.map(|name| (name, format!("http://{}", proxy.address))))
    });
    let url = format!("http://{}/disk", server.address);
    cloud.line_ok(&format!("image add trusted {url}"));
    assert_eq!(proxy.requests(), 1);

    cloud.line_ok("set security.trusted false");
    cloud.line_ok(&format!("alerts webhook add pager {url}"));
    for line in [&format!("image add strict {url}"), "alerts webhook test pager"] {
        assert_has(&cloud.line_err(line), "is a protected address");
    }
    assert_eq!((proxy.requests(), server.requests()), (1, 0));
}
