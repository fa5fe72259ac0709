//! Tests of the Prometheus endpoint, the metrics commands and `corral top`, on two hosts with simulated VMs.
//!
//! Test tags: suite=clients

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use zabra_testkit::{eventually, free_port, free_ports};
use zabra_tls::rustls::{ClientConnection, StreamOwned};
use zabra_tls::{TlsContext, TlsOptions};

use crate::cloud::Cloud;
use crate::encryption::{connect, pem};
use crate::user::{User, text};

const CLOUD_KEY: &str = "ec01ec0189ab4def0123456789abcdef0123456789ab4def0123456789abcdef";

/// A host with all roles and a host that only runs VMs. Each has one VM, and `web` is behind a load balancer.
struct Site {
    first: Cloud,
    second: Option<Cloud>,
    admin: User,
    /// The owner of the VM `private`.
    ada: User,
    ensemble: String,
    data: tempfile::TempDir,
}

impl Site {
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        fs::write(data.path().join("key"), CLOUD_KEY).unwrap();
        let [ensemble, other] = [(); 2].map(|()| format!("127.0.0.1:{}", free_ports(7).unwrap().start));
        let start = |name: &str, options: String| {
            Cloud::start_with(&data.path().join(name), |up| {
                up.args(["--pretend", "--key"]).arg(data.path().join("key")).args(options.split(' '))
            })
        };
        let first = start(
            "first",
            format!("--hosts {ensemble} --address {ensemble} --only agent,api,controller,storage"),
        );
        let second = start("second", format!("--join {ensemble} --address {other} --only agent"));
        let admin = User::admin(&first);
        admin.send("updateConfiguration name=vm.stats.interval value=1000");
        admin.deploy(&[("name", "web")]);
        let ada = admin.create_account("ada");
        ada.deploy(&[("name", "private")]);
        first.line_ok("lb create front 80 web");
        first.run_ok(&["metrics", "setup", data.path().join("out").to_str().unwrap()]);
        Self { first, second: Some(second), admin, ada, ensemble, data }
    }

    /// Gives the metrics of backups something to report.
    fn back_up_web(&self) {
        let [vault, password] = ["vault", "password"].map(|name| self.data.path().join(name));
        fs::write(&password, "s3cret").unwrap();
        let [vault, password] = [&vault, &password].map(|path| path.to_str().unwrap());
        self.first.run_ok(&["backup", "repo", "add", "vault", vault, "--password-file", password]);
        for line in ["repo save-state vault", "create web", "verify web --no-boot", "schedule web monthly"] {
            self.first.line_ok(&format!("backup {line}"));
        }
    }

    /// Returns the path of a file that `corral metrics setup` wrote.
    fn file(&self, name: &str) -> PathBuf {
        self.data.path().join("out").join(name)
    }

    /// Returns the address of the first host's metrics port, and `KEY:SECRET` for Prometheus.
    fn prometheus_access(&self) -> (String, String) {
        let configuration = fs::read_to_string(self.file("prometheus.yml")).unwrap();
        let after =
            |start: &str, end: char| configuration.split_once(start).unwrap().1.split(end).next().unwrap();
        let secret = fs::read_to_string(self.file("corral-secret")).unwrap();
        (after("url: \"https://", '/').into(), format!("{}:{secret}", after("username: \"", '"')))
    }

    /// Sends `METHOD PATH` to a metrics port, and returns the status and the body.
    fn request(&self, address: &str, line: &str, credentials: &str) -> (u16, String) {
        let options = TlsOptions { trust_store: pem(self.file("corral-ca.pem")), ..TlsOptions::client() };
        let config = TlsContext::load(options).unwrap().client_config();
        let session = ClientConnection::new(config, "127.0.0.1".try_into().unwrap()).unwrap();
        let (mut stream, mut response) =
            (StreamOwned::new(session, TcpStream::connect(address).unwrap()), Vec::new());
        let login = format!("Authorization: Basic {}\r\n", STANDARD.encode(credentials));
        let login = if credentials.is_empty() { "" } else { &login };
        stream.write_all(format!("{line} HTTP/1.0\r\n{login}Content-Length: 0\r\n\r\n").as_bytes()).unwrap();
        let _ = stream.read_to_end(&mut response);
        let response = String::from_utf8(response).unwrap();
        (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.into())
    }

    /// Finds the hosts as Prometheus does, and returns their metrics.
    fn scrape(&self) -> Vec<String> {
        let (address, credentials) = self.prometheus_access();
        let get = |address: &str, line| {
            let (status, body) = self.request(address, line, &credentials);
            assert_eq!(status, 200, "{body}");
            body
        };
        let targets: Vec<Value> = serde_json::from_str(&get(&address, "GET /metrics/targets")).unwrap();
        assert_ne!(targets[0]["labels"]["instance"], targets[1]["labels"]["instance"]);
        targets.iter().map(|target| get(text(&target["targets"][0]), "GET /metrics")).collect()
    }
}

/// Returns the values of the samples that begin with `start` and contain `part`.
fn values(metrics: &str, start: &str, part: &str) -> Vec<f64> {
    let lines = metrics.lines().filter(|line| line.starts_with(start) && line.contains(part));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
}

fn json(output: &[u8]) -> Value {
    serde_json::from_slice(output).unwrap()
}

#[test]
fn hosts_are_scraped_and_measured_without_writes_and_only_by_those_who_may() {
    let site = Site::start();
    let Site { admin, ada, .. } = &site;
    site.back_up_web();
    let history = eventually("both VMs have a history", || {
        let rows = admin.send("listVirtualMachinesUsageHistory")["virtualmachine"].take();
        (0..2).all(|row| rows[row]["stats"][0].is_object()).then_some(rows)
    });
    assert!(text(&history[1]["stats"][0]["cpuused"]).ends_with('%'), "{history}");

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let store = runtime.block_on(connect(&site.data.path().join("first"), &site.ensemble, CLOUD_KEY));
    let next_zxid = || runtime.block_on(async { store.client().set("/", &b""[..]).await.unwrap().mzxid });
    // The writes of the setup end at some point, whereas those of measuring would recur.
    let (metrics, top, hosts) = eventually("a round of measuring writes nothing", || {
        let before = next_zxid();
        let (metrics, top) = (site.scrape().concat(), json(&admin.run(&["top", "--json"]).stdout));
        let hosts = admin.send("listHostsUsageHistory")["host"].take();
        (next_zxid() == before + 1).then_some((metrics, top, hosts))
    });
    assert!((0..2).all(|row| hosts[row]["stats"][0]["memorykbs"].as_u64() > Some(0)), "{hosts}");
    for (kind, row) in [("hosts", 0), ("hosts", 1), ("vms", 0), ("vms", 1)] {
        assert!(top[kind][row]["cpu_percent"].as_f64() > Some(0.0), "{top}");
        assert!(top[kind][row]["sent_bytes_per_second"].as_u64() > Some(0), "{top}");
    }
    assert_eq!(values(&metrics, "corral_controller_leader", "").iter().sum::<f64>(), 1.0);
    assert_eq!(values(&metrics, "corral_vm_restore_test_passed", ""), [1.0]);
    assert_eq!(values(&metrics, "corral_host_vms", ""), [1.0, 1.0]);
    assert_eq!(values(&metrics, "corral_vm_memory_bytes", ""), [f64::from(128 << 20); 2]);
    assert_eq!(values(&metrics, "corral_vm_info", r#"vm="private",account="ada",domain="ROOT""#), [1.0]);
    assert_eq!(values(&metrics, "corral_lb_members", r#"state="up""#), [1.0]);
    assert_eq!(values(&metrics, "corral_api_requests_total", r#""deployVirtualMachine",code="200""#), [2.0]);
    // A simulated host has no HAProxy.
    let reference = include_str!("../../../../docs/corral/metrics.md").split("\n## ");
    for line in reference.filter(|section| !section.contains("HAProxy")).flat_map(str::lines) {
        let name = line.strip_prefix("| `").and_then(|line| line.split('`').next());
        assert!(name.is_none_or(|name| metrics.contains(&format!("# TYPE {name} "))), "{line}");
    }

    for (command, key, field) in [
        ("listVolumesMetrics", "volume", "diskioread"),
        ("listStoragePoolsMetrics", "storagepool", "disksizeused"),
        ("listClustersMetrics", "cluster", "cpuused"),
        ("listZonesMetrics", "zone", "memoryused"),
        ("listManagementServersMetrics", "managementserver", "cpuload"),
    ] {
        let answer = admin.send(command);
        assert!(!answer[key][0][field].is_null(), "{answer}");
    }

    let (address, prometheus) = site.prometheus_access();
    let (ordinary, wrong) = (format!("{}:{}", ada.key, ada.secret), format!("{}:wrong", admin.key));
    for line in ["GET /metrics", "GET /metrics/targets"] {
        assert_eq!(
            ["", &wrong, &ordinary].map(|shown| site.request(&address, line, shown).0),
            [401, 401, 403]
        );
    }
    for line in ["POST /hosts/v1/current", "POST /hosts/v1/history"] {
        assert_eq!(["", &prometheus].map(|shown| site.request(&address, line, shown).0), [403, 403]);
    }
    let own = String::from_utf8(ada.run(&["top"]).stdout).unwrap();
    assert!(own.starts_with("vm ") && own.contains("private") && !own.contains("web"), "{own}");
    assert!(!ada.run(&["metrics", "show"]).status.success());
    assert_eq!(ada.count("listVirtualMachinesUsageHistory"), 1);
    assert_eq!(ada.count(&format!("listVirtualMachinesUsageHistory id={}", text(&history[0]["id"]))), 0);
    assert!(ada.send("listManagementServersMetrics")["managementserver"][0]["cpuload"].is_null());
    ada.refused("listVirtualMachinesUsageHistory startdate=2030-01-02 enddate=2030-01-01", 431, "startdate");

    site.first.run_ok(&["metrics", "setup", site.file("").to_str().unwrap()]);
    assert_eq!(site.prometheus_access().1, prometheus, "a second setup should keep the keys");
    let taken =
        site.first.run_err(&["metrics", "setup", site.file("").to_str().unwrap(), "--account", "ada"]);
    assert!(taken.contains("not a read-only administrator"), "{taken}");
}

/// A process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn promtool(arguments: &[&str], input: &str) {
    let mut child = Command::new("promtool").args(arguments).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    assert!(child.wait().unwrap().success(), "{arguments:?}");
}

#[test]
#[ignore = "needs prometheus and promtool"]
fn prometheus_accepts_the_files_finds_all_hosts_and_fills_the_dashboard() {
    let mut site = Site::start();
    let file = site.file("prometheus.yml");
    promtool(&["check", "config", file.to_str().unwrap()], "");
    promtool(&["check", "rules", site.file("corral-rules.yml").to_str().unwrap()], "");
    promtool(&["test", "rules", concat!(env!("CARGO_MANIFEST_DIR"), "/monitoring/rules-test.yml")], "");
    site.scrape().iter().for_each(|metrics| promtool(&["check", "metrics"], metrics));

    fs::write(&file, fs::read_to_string(&file).unwrap().replace("15s", "2s")).unwrap();
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let mut prometheus = Command::new("prometheus");
    prometheus.arg("--config.file").arg(&file).arg("--storage.tsdb.path").arg(site.data.path().join("tsdb"));
    let _prometheus =
        Running(prometheus.args(["--web.listen-address", &address, "--log.level", "warn"]).spawn().unwrap());
    let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let series = |query: &str| {
        let mut response =
            agent.post(format!("http://{address}/api/v1/query")).send_form([("query", query)]).ok()?;
        json(&response.body_mut().read_to_vec().ok()?)["data"]["result"].as_array().map(Vec::len)
    };
    eventually("both hosts are scraped", || (series("up == 1") == Some(2)).then_some(()));

    let dashboard = json(&fs::read(site.file("corral-dashboard.json")).unwrap());
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().into_iter().flatten() {
            let variables =
                [("$job", "corral"), ("$host", ".*"), ("$account", ".*"), ("$__rate_interval", "1m")];
            let query = variables
                .iter()
                .fold(text(&target["expr"]).to_owned(), |it, (name, value)| it.replace(name, value));
            // A simulated host has no HAProxy.
            let needed = usize::from(!text(&panel["title"]).starts_with("HAProxy"));
            eventually(&query, || series(&query).filter(|&found| found >= needed));
        }
    }

    site.second = None;
    for alert in ["CorralScrapeFailing", "CorralHostDown"] {
        eventually(alert, || (series(&format!("ALERTS{{alertname='{alert}'}}")) == Some(1)).then_some(()));
    }
}
