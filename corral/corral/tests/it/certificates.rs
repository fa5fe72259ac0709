//! The certificates of load balancers, through the API and the command line. `corral/testing/networks/tls.py` tests them
//! with HAProxy.
//!
//! Test tags: slow

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::networks::{id, split};
use crate::user::{User, text};

/// A certificate for `host`, the certificate of its issuer, and its key.
struct Pem {
    leaf: String,
    issuer: String,
    key: String,
}

impl Pem {
    fn new(host: &str, lifetime: Duration) -> Self {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.distinguished_name.push(DnType::CommonName, "issuer");
        let issuer = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
        let (mut server, key) =
            (CertificateParams::new([host.to_owned()]).unwrap(), KeyPair::generate().unwrap());
        server.not_after = date_time_ymd(1970, 1, 1) + SystemTime::UNIX_EPOCH.elapsed().unwrap() + lifetime;
        Self {
            leaf: server.signed_by(&key, &issuer).unwrap().pem(),
            issuer: issuer.pem(),
            key: key.serialize_pem(),
        }
    }

    fn lasting(host: &str) -> Self {
        Self::new(host, Duration::from_secs(90 * 86_400))
    }

    /// Writes everything into one file, as a Windows editor would, and returns its path.
    fn write(&self, directory: &Path, name: &str) -> String {
        let text = format!("\u{feff}{}\n{}\n{}", self.issuer, self.key, self.leaf).replace('\n', "\r\n");
        fs::write(directory.join(name), text).unwrap();
        directory.join(name).display().to_string()
    }
}

impl User {
    pub(crate) fn upload_certificate(&self, name: &str, more: &[(&str, &str)]) -> String {
        id(&self.upload(name, &Pem::lasting("example.test"), more))
    }

    fn upload(&self, name: &str, pem: &Pem, more: &[(&str, &str)]) -> Value {
        let parameters = [
            ("name", name),
            ("certificate", &pem.leaf),
            ("privatekey", &pem.key),
            ("certchain", &pem.issuer),
        ];
        self.ok("uploadSslCert", &[&parameters, more].concat())["sslcert"].clone()
    }

    /// Creates a load balancer on a new address of the shared network.
    fn balancer_with(&self, protocol: &str) -> String {
        let address = self.acquire(&id(&self.send("listNetworks type=shared")["network"][0]));
        let rule = format!("name=web algorithm=source publicport=443 privateport=80 protocol={protocol}");
        id(&self.send(&format!("createLoadBalancerRule publicipid={address} {rule}"))["loadbalancer"])
    }

    fn balancer(&self, rule: &str) -> Value {
        self.send(&format!("listLoadBalancerRules id={rule}"))["loadbalancerrule"][0].clone()
    }
}

fn any_file_contains(directory: &Path, wanted: &str) -> bool {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).any(|path| match fs::read(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).contains(wanted),
        Err(_) => path.is_dir() && any_file_contains(&path, wanted),
    })
}

#[test]
fn certificate_is_assigned_replaced_and_deleted_and_its_key_is_never_shown_or_stored() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let (admin, pem) = (User::admin(&cloud), Pem::lasting("example.test"));
    let uploaded = admin.upload("first", &pem, &[("corralrequestid", "1")]);
    assert_eq!(
        json!([uploaded["certificate"], uploaded["certchain"], uploaded["corralhosts"], uploaded["account"]]),
        json!([pem.leaf, pem.issuer, ["example.test"], "admin"])
    );
    let (first, second) = (id(&uploaded), admin.upload_certificate("second", &[]));
    let mismatched = [("name", "a"), ("certificate", &*pem.leaf), ("privatekey", &*Pem::lasting("a").key)];
    assert!(
        admin
            .call("uploadSslCert", &mismatched)
            .unwrap_err()
            .1
            .contains("does not belong to the certificate")
    );

    let rule = admin.balancer_with("ssl");
    assert!(text(&admin.balancer(&rule)["corralreason"]).contains("no certificate"));
    admin.refused(&format!("removeCertFromLoadBalancer lbruleid={rule}"), 431, "has no certificate");
    admin.send(&format!("assignCertToLoadBalancer lbruleid={rule} certid={first}"));
    assert_eq!(admin.balancer(&rule)["corralreason"], Value::Null);
    let listed = admin.send(&format!("listSslCerts lbruleid={rule}"));
    assert_eq!(json!([listed["count"], listed["sslcert"][0]["loadbalancerrulelist"]]), json!([1, [rule]]));
    admin.refused(&format!("deleteSslCert id={first}"), 536, "the load balancer web uses");
    let replacement = format!("assignCertToLoadBalancer lbruleid={rule} certid={second}");
    admin.refused(&replacement, 431, "forced=true");
    admin.send(&format!("{replacement} forced=true"));

    let shown =
        ["listSslCerts", "listEvents", "listAsyncJobs"].map(|list| admin.send(list).to_string()).concat();
    let [secret, public] = [&pem.key, &pem.leaf].map(|text| text.lines().nth(2).unwrap());
    assert!(shown.contains("LB.CERT.UPLOAD") && shown.contains("LB.CERT.ASSIGN") && !shown.contains(secret));
    assert!(any_file_contains(data.path(), public) && !any_file_contains(data.path(), secret));
    admin.send(&format!("deleteSslCert id={first}"));

    admin.send(&format!("updateLoadBalancerRule id={rule} protocol=tcp"));
    assert_eq!(admin.count(&format!("listSslCerts lbruleid={rule}")), 0);
    admin.send(&replacement);
    // Terraform's provider accepts no `ssl`, and replaces a certificate in two steps.
    let to_tcp = format!("updateLoadBalancerRule id={rule} protocol=tcp");
    for (line, is_tls) in [
        (to_tcp.clone(), json!(true)),
        (format!("removeCertFromLoadBalancer lbruleid={rule}"), json!(true)),
        (to_tcp, Value::Null),
    ] {
        admin.send(&line);
        let shown = admin.balancer(&rule);
        assert_eq!(json!([shown["protocol"], shown["corraltls"]]), json!(["tcp", is_tls]), "{line}");
    }
    let datagrams = admin.balancer_with("udp");
    admin.refused(
        &format!("assignCertToLoadBalancer lbruleid={datagrams} certid={second}"),
        431,
        "needs plain TCP",
    );
    admin.send(&replacement);
    admin.send(&format!("deleteLoadBalancerRule id={rule}"));
    admin.send(&format!("deleteSslCert id={second}"));
}

#[test]
fn certificates_belong_to_one_account_or_project_and_are_deleted_with_it() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let [ada, bob] = ["ada", "bob"].map(|name| admin.create_account(name));
    let (certificate, owner) =
        (ada.upload_certificate("web", &[]), id(&ada.send("listAccounts")["account"][0]));
    admin.refused(&format!("deleteAccount id={owner} cleanup=false"), 536, "still has certificates");
    let (own, foreign) = (ada.balancer_with("ssl"), bob.balancer_with("ssl"));
    ada.send(&format!("assignCertToLoadBalancer lbruleid={own} certid={certificate}"));
    for filter in ["listall=true".to_owned(), format!("certid={certificate}"), format!("accountid={owner}")] {
        let list = format!("listSslCerts {filter}");
        assert_eq!([&bob, &ada, &admin].map(|user| user.count(&list)), [0, 1, 1], "{filter}");
    }
    let theft = format!("assignCertToLoadBalancer lbruleid={foreign} certid={certificate}");
    admin.refused(&theft, 531, "different accounts");
    for line in [
        theft,
        format!("deleteSslCert id={certificate}"),
        format!("listSslCerts lbruleid={own}"),
        format!("removeCertFromLoadBalancer lbruleid={own}"),
    ] {
        bob.refused(&line, 531, "another account");
    }
    admin.send(&format!("deleteAccount id={owner} cleanup=true"));
    assert_eq!(admin.count("listSslCerts listall=true"), 0);

    let project = format!("projectid={}", admin.create_project("name=shop"));
    admin.upload_certificate("web", &split(&project));
    assert_eq!([admin.count("listSslCerts"), admin.count(&format!("listSslCerts {project}"))], [0, 1]);
    admin.send(&format!("suspendProject {}", project.replace("projectid", "id")));
    let pem = Pem::lasting("a");
    let upload =
        [&[("name", "a"), ("certificate", &*pem.leaf), ("privatekey", &*pem.key)], &split(&project)[..]]
            .concat();
    assert!(admin.call("uploadSslCert", &upload).unwrap_err().1.contains("suspended"));
}

#[test]
fn encrypted_key_needs_its_password() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let (admin, pem) =
        (User::admin(&cloud), include_str!("../../../../crates/tls/tests/fixtures/stores/pbes2.pem"));
    let upload = |password| {
        let parameters = [("name", "a"), ("certificate", pem), ("privatekey", pem), ("password", password)];
        admin.call("uploadSslCert", &[&parameters[..], &[("corralrequestid", "1")]].concat())
    };
    assert!(upload("").unwrap_err().1.contains("give its password"));
    assert!(upload("wrong").unwrap_err().1.contains("the password of the private key is wrong"));
    assert_eq!(upload("secret").unwrap(), upload("secret").unwrap());
    assert_eq!(admin.count("listSslCerts"), 1);
}

#[test]
fn commands_create_replace_and_explain_a_load_balancer_with_tls() {
    let (data, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cloud = Cloud::start(data.path());
    let rows = |noun: &str| {
        serde_json::from_str::<Vec<Value>>(&cloud.line_ok(&format!("{noun} ls --json"))).unwrap()
    };
    let [old, new] = ["old.test", "new.test"].map(|host| Pem::lasting(host).write(files.path(), host));
    cloud.line_err(&format!("lb create front 443 --cert {old} --check no-leading-slash"));
    assert!(rows("cert").is_empty() && rows("ip").is_empty());
    assert!(cloud.line_err(&format!("cert add a --cert {old} --key {new}")).contains("does not belong"));

    cloud.line_ok(&format!("lb create front 443 --cert {old}"));
    cloud.line_ok("lb create back 8443 --use-cert front");
    let ports: Vec<_> = rows("lb").iter().map(|it| json!([it["protocol"], it["privateport"]])).collect();
    assert_eq!(ports, [json!(["ssl", "80"]), json!(["ssl", "8443"])]);
    assert!(
        cloud.line_ok(&format!("cert replace front --cert {new}")).contains("replaced in 2 load balancers")
    );
    assert_eq!(rows("cert").iter().map(|it| &it["corralhosts"][0]).collect::<Vec<_>>(), ["new.test"]);
    assert!(cloud.line_err("cert rm front").contains("uses the certificate"));

    let admin = User::admin(&cloud);
    let rule = id(&rows("lb")[0]);
    let brief = id(&admin.upload("brief", &Pem::new("brief.test", Duration::from_secs(4)), &[]));
    let assignment = format!("assignCertToLoadBalancer lbruleid={rule} certid={brief} forced=true");
    admin.send(&assignment);
    let why = eventually("the certificate expires", || {
        Some(cloud.line_ok("why front")).filter(|it| it.contains("has expired"))
    });
    assert!(why.contains("corral cert replace brief"), "{why}");
    admin.refused(&assignment, 431, "has expired");
    admin.send(&format!("removeCertFromLoadBalancer lbruleid={rule}"));
    assert!(cloud.line_ok("why front").contains("has no certificate, so it refuses all connections"));
    cloud.line_ok("lb cert front front");
    assert!(cloud.line_ok("why front").contains("Certificate front: new.test, expires"));
}
