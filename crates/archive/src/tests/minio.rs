//! The S3 store against a real MinIO server on loopback.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use zabra_testkit::eventually;
use zabra_types::Zxid;

use super::support::{Site, encrypt, zxid};
use crate::{Archive, Error, Identities, State, Store, StoreOptions};

const SECRET: &str = "minio-test-secret";

struct Minio {
    dir: TempDir,
    port: u16,
    process: Option<Child>,
}

impl Minio {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        // MinIO serves each directory in its data directory as a bucket.
        fs::create_dir_all(dir.path().join("data/bucket")).unwrap();
        fs::create_dir(dir.path().join("certs")).unwrap();
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        Self { dir, port, process: None }
    }

    fn start(&mut self, options: &StoreOptions) {
        let process = Command::new("minio")
            .args([
                "server",
                "--quiet",
                "--address",
                &format!("127.0.0.1:{}", self.port),
                "--certs-dir",
                "certs",
                "data",
            ])
            .envs([("MINIO_ROOT_USER", "zabra"), ("MINIO_ROOT_PASSWORD", SECRET)])
            .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CI_CD", "on")])
            .env("HOME", self.dir.path())
            .current_dir(self.dir.path())
            .stdout(Stdio::null())
            .spawn();
        self.process = Some(process.expect("minio should be on PATH; run .ci/install long"));
        eventually("MinIO listens", || TcpStream::connect(("127.0.0.1", self.port)).is_ok());
        eventually("MinIO serves", || {
            matches!(open("s3://bucket/none", options), Error::NotAnArchive { .. })
        });
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    fn options(&self, scheme: &str) -> StoreOptions {
        StoreOptions {
            endpoint: Some(format!("{scheme}://127.0.0.1:{}", self.port)),
            access_key_id: Some("zabra".into()),
            secret_access_key: Some(SECRET.into()),
            ..StoreOptions::default()
        }
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        self.kill();
    }
}

fn open(location: &str, options: &StoreOptions) -> Error {
    Archive::open(Store::open(location, options).unwrap(), Identities::default()).unwrap_err()
}

#[test]
#[ignore = "needs MinIO"]
fn two_competing_archivers_store_all_transactions_despite_an_s3_outage() {
    let mut minio = Minio::new();
    let options = minio.options("http");
    minio.start(&options);
    let mut site = Site::with_store(Store::open("s3://bucket/some prefix/zabra", &options).unwrap());
    let (mut first, mut second) = (site.server("one"), site.server("two"));
    encrypt(&mut site, &mut first);
    second.options.recipients = first.options.recipients.clone();
    first.begin();
    second.start();

    let mut written = Vec::new();
    for round in 0..20 {
        let is_outage = round == 10;
        if is_outage {
            minio.kill();
        }
        let entries = first.write(5);
        second.replicate(&entries);
        written.extend(entries);
        if is_outage {
            first.wait("it fails", |status| status.state == State::Failing);
            minio.start(&options);
        }
        first.wait_archived();
    }
    second.stop();
    first.stop();
    assert_eq!(site.entries(0, Zxid::ZERO), written);
    assert_eq!(site.assert_intact().timelines[0].digests, 100);

    first.options.base_interval = Duration::ZERO;
    first.options.join_interval = Duration::from_millis(100);
    first.options.retention = Some(Duration::ZERO);
    first.start();
    eventually("the old log expires", || {
        site.open().timelines().is_ok_and(|timelines| timelines[0].spans[0].after > Zxid::ZERO)
    });
    first.stop();
    assert_eq!(site.assert_intact().restorable, Some(zxid(0, 100)));

    let wrong = StoreOptions { secret_access_key: Some("wrong-secret".into()), ..options.clone() };
    let error = open("s3://bucket/zabra", &wrong).to_string();
    assert!(error.contains("SignatureDoesNotMatch") && !error.contains("wrong-secret"), "{error}");
    let error = open("s3://other-bucket", &options).to_string();
    assert!(error.contains("NoSuchBucket"), "{error}");
}

fn self_signed(dir: &Path, certificate: &str, key: &str) {
    let output = Command::new("openssl")
        .args(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=minio".split(' '),
        )
        .args(["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"])
        .args(["-out", certificate, "-keyout", key])
        .current_dir(dir)
        .output()
        .expect("openssl should be on PATH");
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "needs MinIO and openssl"]
fn tls_connection_to_s3_requires_a_trusted_certificate() {
    let mut minio = Minio::new();
    let dir = minio.dir.path().to_owned();
    self_signed(&dir, "certs/public.crt", "certs/private.key");
    self_signed(&dir, "other.crt", "other.key");
    let options = StoreOptions { ca_file: Some(dir.join("certs/public.crt")), ..minio.options("https") };
    minio.start(&options);

    let site = Site::with_store(Store::open("s3://bucket", &options).unwrap());
    let mut server = site.server("one");
    server.begin();
    assert_eq!(server.write_piece(3), site.entries(0, Zxid::ZERO));

    let error = open("s3://bucket", &StoreOptions { ca_file: Some(dir.join("other.crt")), ..options });
    assert!(error.to_string().contains("invalid peer certificate"), "{error}");
}
