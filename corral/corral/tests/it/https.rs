//! Tests of the API and the console over HTTPS. The servers use TLS on the loopback interface, so that the
//! tests open no port to other machines.
//!
//! Test tags: slow

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use zabra_tls::rustls::{ClientConnection, StreamOwned};
use zabra_tls::{TlsContext, TlsOptions};

use crate::cloud::{Cloud, corral};
use crate::encryption::pem;

/// Runs `corral ls` with only these environment variables, to simulate a client on another machine.
fn remote_ls<'a>(environment: impl IntoIterator<Item = &'a (String, String)>) -> Result<(), String> {
    let mut ls = corral(Path::new("/"));
    ls.env_remove("CORRAL_DATA").env_remove("CLOUDSTACK_VERIFY").env("NO_PROXY", "*");
    let output = ls.envs(environment.into_iter().cloned()).arg("ls").output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
}

fn address(cloud: &Cloud) -> String {
    let endpoint = cloud.environment().swap_remove(0).1;
    format!("127.0.0.1:{}", endpoint.rsplit(':').next().unwrap().trim_end_matches("/client/api"))
}

/// Posts a form to the API over HTTPS, and returns the response. Fails unless the server's certificate was
/// issued by the CA in `authority`.
fn post(cloud: &Cloud, authority: &Path, form: &str) -> std::io::Result<String> {
    let options = TlsOptions { trust_store: pem(authority.into()), ..TlsOptions::client() };
    let config = TlsContext::load(options).unwrap().client_config();
    let session = ClientConnection::new(config, "127.0.0.1".try_into().unwrap()).unwrap();
    let (mut stream, mut response) =
        (StreamOwned::new(session, TcpStream::connect(address(cloud))?), Vec::new());
    let head = "Host: x\r\nConnection: close\r\nContent-Type: application/x-www-form-urlencoded";
    write!(stream, "POST /client/api HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n{form}", form.len())?;
    let _ = stream.read_to_end(&mut response);
    Ok(String::from_utf8(response).unwrap())
}

#[test]
fn https_api_with_a_certificate_from_the_clouds_ca_is_reachable_using_the_printed_environment_variables() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start_with(data.path(), |up| up.args(["--pretend", "--tls-name", "127.0.0.1"]));
    assert!(cloud.run_ok(&["run", "hello"]).ends_with("Running\n"));
    assert!(cloud.run_ok(&["console"]).starts_with("https://127.0.0.1:"));
    let environment = cloud.environment();
    assert_eq!(remote_ls(&environment), Ok(()));
    let untrusted =
        remote_ls(environment.iter().filter(|(name, _)| name != "CLOUDSTACK_VERIFY")).unwrap_err();
    assert!(untrusted.contains("CLOUDSTACK_VERIFY"), "{untrusted}");
    for (from, to) in [("https://127.0.0.1", "https://localhost"), ("https:", "http:")] {
        let changed: Vec<_> =
            environment.iter().map(|(name, value)| (name.clone(), value.replace(from, to))).collect();
        assert!(remote_ls(&changed).is_err(), "{to}");
    }

    let user = cloud.api(&["listUsers"])["user"][0]["id"].as_str().unwrap().to_owned();
    cloud.api(&["updateUser", &format!("id={user}"), "password=long-enough-1"]);
    let login = "command=login&username=admin&password=long-enough-1";
    let response = post(&cloud, &data.path().join("tls/api-ca.pem"), login).unwrap();
    let cookies: Vec<_> = response.lines().filter(|line| line.starts_with("set-cookie")).collect();
    assert!(cookies.len() == 2 && cookies.iter().all(|cookie| cookie.ends_with("; Secure")), "{response}");
}

#[test]
fn user_supplied_certificate_is_served_and_reloaded() {
    let data = tempfile::tempdir().unwrap();
    let [certificate, key] = ["cert.pem", "key.pem"].map(|name| data.path().join(name));
    let issue = || {
        let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(&certificate, issued.cert.pem()).unwrap();
        fs::write(&key, issued.signing_key.serialize_pem()).unwrap();
    };
    issue();
    let cloud = Cloud::start_with(&data.path().join("host"), |up| {
        up.args(["--pretend", "--tls-name", "cloud.invalid", "--tls-cert"])
            .arg(&certificate)
            .arg("--tls-key")
            .arg(&key)
    });
    assert!(cloud.greeting.contains("https://cloud.invalid:"), "{}", cloud.greeting);
    assert!(post(&cloud, &certificate, "").unwrap().starts_with("HTTP/1.1 "));
    issue();
    let deadline = Instant::now() + Duration::from_secs(60);
    while post(&cloud, &certificate, "").is_err() {
        assert!(Instant::now() < deadline, "the new certificate is not served");
        cloud.run_ok(&["ls"]);
        std::thread::sleep(Duration::from_millis(200));
    }
    // A command that read the trusted certificates just before they changed must have had time to connect.
    let trusted_since = fs::metadata(data.path().join("host/tls/api-cert.pem")).unwrap().modified().unwrap();
    assert!(trusted_since.elapsed().unwrap() > Duration::from_secs(4));
    cloud.run_ok(&["ls"]);

    // A key that does not match the certificate.
    fs::write(&key, rcgen::KeyPair::generate().unwrap().serialize_pem()).unwrap();
    let mut up = std::process::Command::new("timeout");
    up.args(["60", crate::corral_bin(), "up", "--pretend", "--port", "0", "--data"])
        .arg(data.path().join("other"));
    let refused = up.arg("--tls-cert").arg(&certificate).arg("--tls-key").arg(&key).output().unwrap();
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(message.contains(&format!("cannot use --tls-cert {}", certificate.display())), "{message}");
    assert!(message.contains("does not match") && !message.contains("ssl.keyStore"), "{message}");
}
