//! Tests against MinIO on loopback.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use corral_model::{Findings, RepositoryCredentials};

use super::exercise;
use super::rig::{Cloud, PASSWORD, refusal};
use crate::storage::backups::repository::raw::{Raw, pack_path};

const KEYS: (&str, &str) = ("tester", "a long secret key");

#[tokio::test]
async fn s3_needs_keys_and_other_backends_are_refused() {
    let cloud = Cloud::new(true).await;
    cloud.change(|spec| spec.address = "s3:http://127.0.0.1:9/vault".into()).await;
    refusal(cloud.open(true).await, "needs an access key");
    cloud.set_credentials(PASSWORD, Some(KEYS)).await;
    cloud.change(|spec| spec.ca = Some(String::new())).await;
    refusal(cloud.open(true).await, "does not use HTTPS");
    cloud.change(|spec| spec.address = "rclone:vault".into()).await;
    refusal(cloud.open(true).await, "must be an absolute path");
}

// The test also damages and repairs a repository in MinIO, which takes more than 100 seconds on a busy machine.
// Test tags: timeout=10m
#[tokio::test]
#[ignore = "needs minio, openssl, restic and qemu-img"]
async fn s3_repository_works_with_the_right_ca_and_keys() {
    let cloud = Cloud::new(true).await;
    let (home, address) = (cloud.home.path(), format!("127.0.0.1:{}", zabra_testkit::free_port().unwrap()));
    let request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=minio -addext subjectAltName=IP:127.0.0.1 \
                   -keyout private.key -out public.crt";
    assert!(
        Command::new("openssl").args(request.split(' ')).current_dir(home).output().unwrap().status.success()
    );
    let mut minio = tokio::process::Command::new("minio");
    minio.args(["server", "--address", &address, "--certs-dir"]).arg(home).arg(home.join("objects"));
    minio.envs([("MINIO_ROOT_USER", KEYS.0), ("MINIO_ROOT_PASSWORD", KEYS.1)]);
    // The repository has no region, so Corral must take it from the server.
    minio.env("MINIO_SITE_REGION", "eu-central-1");
    minio.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")]).env("HOME", home);
    let mut minio = minio.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    while std::net::TcpStream::connect(&address).is_err() {
        assert!(minio.try_wait().unwrap().is_none());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    cloud.change(|spec| spec.address = format!("s3:https://{address}/bucket/prefix")).await;
    cloud.set_credentials(PASSWORD, Some((KEYS.0, "another secret key"))).await;
    refusal(cloud.open(true).await, "certificate is not trusted");
    cloud.change(|spec| spec.ca = Some(fs::read_to_string(home.join("public.crt")).unwrap())).await;
    refusal(cloud.open(true).await, "keys");
    cloud.set_credentials(PASSWORD, Some(KEYS)).await;
    refusal(cloud.open(false).await, "finds no repository");
    // restic would create the bucket in the default region.
    cloud.change(|spec| spec.region = Some("eu-central-1".into())).await;
    cloud.open(true).await.unwrap();
    cloud.change(|spec| spec.region = None).await;
    exercise(&cloud, &cloud.neighbor(true).await).await;
    repair_changed_headers(&cloud, &format!("s3:https://{address}/bucket/prefix")).await;
    minio.kill().await.unwrap();
    refusal(cloud.open(true).await, "cannot be reached");
}

/// Damages the header of each pack of a backup, which a repair must then set aside and rescue.
async fn repair_changed_headers(cloud: &Cloud, address: &str) {
    cloud.back_up(5, None, &["write -P 5 0 64k"]).await;
    let spec = serde_json::json!({ "name": "", "address": address, "credentials": "", "created_ms": 0 });
    let keys = RepositoryCredentials {
        password: String::new(),
        access_key: Some(KEYS.0.into()),
        secret_key: Some(KEYS.1.into()),
    };
    let raw =
        Raw::new(&serde_json::from_value(spec).unwrap(), &keys, Some(&cloud.home.path().join("public.crt")));
    let entries = |path| fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let mut changed = Vec::new();
    for object in entries(cloud.home.path().join("objects/bucket/prefix/data")).flat_map(entries) {
        let path = pack_path(object.file_name().unwrap().to_str().unwrap());
        let mut bytes = raw.read(&path).await.unwrap().unwrap().to_vec();
        *bytes.iter_mut().nth_back(10).unwrap() ^= 1;
        raw.write(&path, bytes.clone().into()).await.unwrap();
        changed.push((path, bytes));
    }
    assert_eq!(cloud.check().await.packs.len(), 4);
    let indexes = raw.list("index/").await.unwrap();
    assert_eq!(indexes.len(), entries(cloud.home.path().join("objects/bucket/prefix/index")).count());
    for digit in ["1", "2", "3"] {
        raw.write(&format!("index/{}", digit.repeat(64)), vec![0; 150].into()).await.unwrap();
    }
    assert_eq!(raw.list("index/").await.unwrap().len(), indexes.len() + 3);
    assert_eq!(raw.modified("index/1").await, Ok(None));
    let age = jiff::Timestamp::now().duration_since(raw.modified(&indexes[0]).await.unwrap().unwrap());
    assert!((0..30).contains(&age.as_mins()), "{age}");
    cloud.begin_repair().await;
    assert_eq!(cloud.end_repair().await, Findings::default());
    for (path, bytes) in changed {
        assert_eq!(raw.read(&path).await.unwrap(), None);
        assert_eq!(raw.read(&format!("damaged/{path}")).await.unwrap().unwrap(), bytes);
    }
    cloud.check_restore(5, &["read -P 5 0 64k"]).await;
}
