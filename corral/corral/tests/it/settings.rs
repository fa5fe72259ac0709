//! Settings from the command line to an outside ZooKeeper client, and throttled logins.

use std::fs::{self, File};
use std::path::Path;

use serde_json::{Value, json};
use zabra_client::{Acl, AddWatchMode, Client, ClientBuilder, Perms, Tls, TlsOptions};
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::encryption::pem;
use crate::user::{User, text};

const PASSWORD: &str = "a-password-for-readers";

#[test]
fn settings_are_scoped_recorded_obeyed_and_published() {
    let (folder, server) = (tempfile::tempdir().unwrap(), zabra_testkit::free_ports(7).unwrap().start);
    let (data, log, server) =
        (folder.path().join("data"), folder.path().join("log"), format!("127.0.0.1:{server}"));
    let cloud = Cloud::start_with(&data, |up| {
        up.args(["--pretend", "--hosts", &server])
            .env_remove("CORRAL_LOG")
            .stderr(File::create(&log).unwrap())
    });
    let admin = User::admin(&cloud);
    let host = text(&admin.send("listHosts")["host"][0]["id"]).to_owned();

    scopes_inherit_and_reset(&cloud, &admin, &host);
    cloud.line_ok(&format!("set log.level info --host {host}"));
    eventually("the host logs more", || {
        fs::read_to_string(&log).unwrap().contains("is now info").then_some(())
    });
    outside_client_can_only_read(&admin, &data, &server, &host);
    outside_client_resumes_only_its_own_session(&data, &server);
    logins_are_throttled(&admin);
    for line in ["set", "set --json", "set --history", "set --history --json", "api listEvents listall=true"]
    {
        assert!(!cloud.line_ok(line).contains(PASSWORD), "{line}");
    }
}

fn scopes_inherit_and_reset(cloud: &Cloud, admin: &User, host: &str) {
    let ann = admin.create_account("ann");
    assert_eq!(ann.call("listConfigurationHistory", &[]).unwrap_err().0, 432);
    assert_eq!(cloud.line_ok("set vm.restart.limit 5 --domain ROOT"), "vm.restart.limit  5\n");
    for _ in 0..2 {
        cloud.line_ok("set vm.restart.limit 7 --account ann");
    }
    assert_eq!(cloud.line_ok("set vm.restart.limit --show --account admin"), "5\n");
    assert_eq!(cloud.line_ok("set vm.restart.limit --reset --account ann"), "vm.restart.limit  5\n");
    let history: Value = serde_json::from_str(&cloud.line_ok("set --history --account ann --json")).unwrap();
    let summary = |row: &Value| json!([row["username"], row["oldvalue"], row["value"], row["isreset"]]);
    let history: Value = history.as_array().unwrap().iter().map(summary).collect();
    assert_eq!(history, json!([["admin", "7", "5", true], ["admin", "5", "7", false]]));

    let cpu = || admin.send("listCapacity type=1")["capacity"][0]["capacitytotal"].as_u64().unwrap();
    let (usual, factor) = (cpu(), "name=cpu.overprovisioning.factor");
    admin.send(&format!("updateConfiguration {factor} value=2"));
    admin.send(&format!("updateConfiguration {factor} value=8 hostid={host}"));
    assert_eq!(cpu(), 2 * usual);
    admin.send(&format!("resetConfiguration {factor} hostid={host}"));
    assert_eq!(cpu(), usual / 2);
    cloud.line_ok("set cpu.overprovisioning.factor 1 --cluster default");
    assert_eq!(cpu(), usual / 4);
    let inherited = admin.send(&format!("listConfigurations {factor} hostid={host}"));
    assert_eq!(inherited["configuration"][0]["corralsource"], "cluster");
    assert_eq!(admin.send(&format!("resetConfiguration {factor}"))["configuration"]["value"], "4.0");

    let found = |filter: &str| {
        admin.send(&format!("listConfigurations {filter}"))["configuration"][0]["name"].clone()
    };
    assert_eq!(found("keyword=Emptiest"), "placement.strategy");
    assert_eq!(found("name=session keyword=28800"), "login.session.timeout");

    let zone = text(&admin.send("listZones")["zone"][0]["id"]).to_owned();
    // Upgrade scripts of earlier releases ask for version 3.
    let format = admin.send("updateConfiguration name=cloud.format.version value=3");
    assert_eq!(format["configuration"]["value"], "6");
    let format = admin.send("updateConfiguration name=cloud.format.version value=4");
    assert_eq!(format["configuration"]["value"], "6");
    let format = admin.send("updateConfiguration name=cloud.format.version value=5");
    assert_eq!(format["configuration"]["value"], "6");
    let volumes = admin.send("updateConfiguration name=storage.volumes value=true");
    assert_eq!(volumes["configuration"]["value"], "true");
    for (line, said) in [
        ("updateConfiguration name=storage.volumes value=false".into(), "cannot be turned off"),
        (format!("updateConfiguration name=placement.strategy value=pack hostid={host}"), "whole cloud"),
        (format!("listConfigurations zoneid={zone} hostid={host}"), "one scope"),
        (format!("listConfigurations accountid={host}"), "does not exist"),
        ("updateConfiguration name=failover.delay value=-1".into(), "from 0 to"),
        ("updateConfiguration name=cloud.format.version value=2".into(), "cannot be lowered"),
        (format!("updateConfiguration {factor} value=2 hostid="), "hostid is empty"),
        ("updateConfiguration name=vm.restart.limit value=2 accountid=".into(), "accountid is empty"),
        (format!("resetConfiguration {factor} clusterid="), "clusterid is empty"),
        ("updateConfiguration name=vm.restart.limit value=2 account=ada".into(), "did you mean accountid"),
        (format!("resetConfiguration {factor} host={host}"), "did you mean hostid"),
        ("archiveAlerts ids= enddate=2100-01-01".into(), "ids is empty"),
        ("resetConfiguration name=storage.volumes".into(), "cannot be reset"),
        ("resetConfiguration name=network.encryption.status".into(), "read-only"),
    ] {
        admin.refused(&line, 431, said);
    }
    admin.send(&format!("updateConfiguration {factor} value=4 zoneid="));
    let set = |value| admin.call("updateConfiguration", &[("name", "vm.restart.limit"), ("value", value)]);
    assert!(set("7\r").unwrap_err().1.contains("line break"));
    set("+7").unwrap();
    let events = admin.send("listEvents keyword=+7");
    assert_eq!(events["event"][0]["description"], "updateConfiguration: name=vm.restart.limit, value=+7");
    admin.send("resetConfiguration name=vm.restart.limit");
}

fn client_with(data: &Path, certificate: &str) -> ClientBuilder {
    let options = TlsOptions {
        key_store: pem(data.join("tls").join(certificate)),
        trust_store: pem(data.join("tls/ensemble-ca.pem")),
        hostname_verification: false,
        ..TlsOptions::client()
    };
    Client::builder().dial(Tls::new(options).unwrap())
}

fn outside_client_resumes_only_its_own_session(data: &Path, server: &str) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (host, reader) =
            (|| client_with(data, "ensemble.pem"), || client_with(data, "settings-reader.pem"));
        let victim = host().connect(server).await.unwrap();
        // ZooKeeper's password follows from the session id, so a reader can compute this ticket.
        let ticket = victim.ticket();
        assert!(reader().session(ticket).connect(server).await.is_err());
        victim.sync("/").await.unwrap();
        host().session(ticket).connect(server).await.unwrap();

        let own = reader().connect(server).await.unwrap();
        reader().session(own.ticket()).connect(server).await.unwrap();
    });
}

fn outside_client_can_only_read(admin: &User, data: &Path, server: &str, host: &str) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let connect = |password: &str| {
        let client = client_with(data, "settings-reader.pem");
        runtime.block_on(client.auth("digest", format!("settings:{password}")).connect(server)).unwrap()
    };
    let get = |client: &Client, path: &str| runtime.block_on(async { client.get(path).await }).map(|it| it.0);
    let (reader, strategy) = (connect(PASSWORD), "/corral/settings/cloud/placement.strategy");
    assert!(get(&reader, strategy).unwrap_err().is_no_auth());
    admin.send(&format!("updateConfiguration name=settings.reader.password value={PASSWORD}"));
    assert_eq!(eventually("the reader has access", || get(&reader, strategy).ok()), "spread");
    let mut watcher =
        runtime.block_on(async { reader.add_watch("/", AddWatchMode::PersistentRecursive).await }).unwrap();
    admin.send("updateConfiguration name=placement.strategy value=pack");
    eventually("the change is published", || get(&reader, strategy).ok().filter(|value| value == "pack"));
    // The command also wrote the zone's record and the history, which a reader must not notice.
    let events: Vec<_> =
        std::iter::from_fn(|| watcher.try_next()).map(|event| format!("{event:?}")).collect();
    assert!(!events.is_empty() && events.iter().all(|it| it.contains("/corral/settings/")), "{events:?}");
    assert_eq!(get(&reader, &format!("/corral/settings/host/{host}/log.level")).unwrap(), "info");

    assert!(get(&reader, "/corral/settings/cloud/settings.reader.password").unwrap_err().is_no_node());
    assert!(get(&connect("another"), strategy).unwrap_err().is_no_auth());
    runtime.block_on(async {
        for path in ["/corral", "/corral/catalog/users", "/corral/cloud"] {
            assert!(reader.children(path).await.unwrap_err().is_no_auth(), "{path}");
        }
        for path in ["/a", "/zookeeper/a", "/zookeeper/quota/a", "/corral/settings/a"] {
            assert!(reader.create(path, []).await.unwrap_err().is_no_auth(), "{path}");
        }
        assert!(reader.set(strategy, "spread").await.unwrap_err().is_no_auth());
        assert!(reader.delete(strategy).await.unwrap_err().is_no_auth());
        for path in ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config", "/corral/settings", strategy]
        {
            assert!(reader.set(path, "data").await.unwrap_err().is_no_auth(), "{path}");
            assert!(reader.set_acl(path, [Acl::world(Perms::ALL)]).await.unwrap_err().is_no_auth(), "{path}");
            // The hash of the cloud's key would allow guessing the key offline.
            let (acl, _) = reader.acl(path).await.unwrap();
            assert!(acl.iter().all(|entry| entry.scheme != "digest" || entry.id.ends_with(":x")), "{path}");
        }
    });
    admin.send("resetConfiguration name=settings.reader.password");
    eventually("the access ends", || get(&reader, strategy).err().filter(zabra_client::Error::is_no_auth));
}

fn logins_are_throttled(admin: &User) {
    admin.send("updateConfiguration name=login.failures.per.user value=2");
    admin.send("updateConfiguration name=login.session.timeout value=600");
    let login = |name, password| admin.call("login", &[("username", name), ("password", password)]);
    // An unknown user gets the same answers as one who exists.
    for name in ["ann", "nobody"] {
        assert_eq!([(); 3].map(|()| login(name, "wrong").unwrap_err().0), [531, 531, 429], "{name}");
    }
    assert_eq!(login("ann", "ann").unwrap_err().0, 429);
    let mut ben = admin.create_account("ben");
    let id = text(&ben.send("listUsers")["user"][0]["id"]).to_owned();
    let change =
        |current| ben.call("updateUser", &[("id", &id), ("password", "ben"), ("currentpassword", current)]);
    assert!((0..3).all(|_| change("ben").is_ok()));
    assert_eq!(["a", "b", "ben"].map(|current| change(current).unwrap_err().0), [431, 431, 429]);
    admin.send("updateConfiguration name=login.failures.per.user value=0");
    assert_eq!(login("ann", "ann").unwrap()["timeout"], 600);

    admin.send("updateConfiguration name=login.failures.per.address value=1");
    ben.secret.push('x');
    assert_eq!([(); 2].map(|()| ben.call("listZones", &[]).unwrap_err().0), [401, 429]);
    ben.secret.pop();
    ben.send("listZones");
}
