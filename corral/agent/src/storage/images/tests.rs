//! Imports catalog images from a mirror on the loopback interface.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use corral_model::{Cloud, Transaction, ZoneId};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::*;

const HOST: HostId = HostId::from_bytes([1; 16]);

/// A host that maintains its images, and a mirror whose responses the test scripts.
struct Rig {
    images: Images,
    mirror: String,
    /// The mirror's next writes. One that starts with `HTTP` answers a new request.
    writes: UnboundedSender<Vec<u8>>,
    paths: UnboundedReceiver<String>,
    templates: u8,
    data: TempDir,
    _server: zabra_embedded::Server,
}

fn start_mirror(mut writes: UnboundedReceiver<Vec<u8>>, paths: UnboundedSender<String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut client = None;
        while let Some(bytes) = writes.blocking_recv() {
            if bytes.starts_with(b"HTTP") {
                drop(client.take());
                let stream = listener.accept().unwrap().0;
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                paths.send(head[0].split(' ').nth(1).unwrap().into()).unwrap();
                client = Some(stream);
            }
            // The host hangs up on a response that is too long.
            let _ = client.as_ref().unwrap().write_all(&bytes);
        }
    });
    url
}

/// Returns a raw disk with a boot sector.
fn disk(fill: u8) -> Vec<u8> {
    let mut disk = vec![fill; 1 << 20];
    disk[..510].fill(0);
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    disk
}

fn sha256(bytes: &[u8]) -> String {
    corral_model::hex(&Sha256::digest(bytes))
}

fn ok(body: impl AsRef<[u8]>) -> Vec<u8> {
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.as_ref().len());
    [head.as_bytes(), body.as_ref()].concat()
}

fn sums(image: &[u8]) -> Vec<u8> {
    ok(format!("{} *other.img\r\n{} *a+b.img\r\n", sha256(b""), sha256(image)))
}

impl Rig {
    async fn start() -> Self {
        let (server, zone) = (zabra_embedded::Server::start().await.unwrap(), ZoneId::from_bytes([2; 16]));
        let store =
            Store::connect(&server.connect_string(), "/corral", "secret", Duration::from_secs(30)).await;
        let store = store.unwrap();
        store.create_missing_znodes(path::parents(zone)).await.unwrap();
        let cloud = Transaction::default().create(path::CLOUD.into(), &Cloud { layout: Cloud::LAYOUT, zone });
        store.commit(&cloud).await.unwrap();
        let (cache, data) = (StateCache::of_catalog(&store).await.unwrap(), tempfile::tempdir().unwrap());
        let images = crate::StorageTools::INSTALLED.open_images(store, cache, data.path(), None).unwrap();
        let maintained = images.clone();
        tokio::spawn(async move { maintained.maintain(HOST).await });
        let ((writes, to_write), (requested, paths)) = (unbounded_channel(), unbounded_channel());
        let mirror = start_mirror(to_write, requested);
        Self { images, mirror, writes, paths, templates: 0, data, _server: server }
    }

    /// Registers the template of an account that is not an administrator, with `fields` in place of the usual ones.
    async fn add(&mut self, fields: Value, responses: Vec<Vec<u8>>) -> TemplateId {
        responses.into_iter().for_each(|bytes| self.writes.send(bytes).unwrap());
        self.templates += 1;
        let id = TemplateId::from_bytes([self.templates; 16]);
        let mut record = json!({
            "name": "os:1", "display_text": "", "account": HOST, "url": format!("{}/a%2Bb.img", self.mirror),
            "checksum": Download::PENDING_CHECKSUM, "format": "qcow2", "state": "fetching", "created_ms": 0,
            "download": self.origin(None),
        });
        record.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        self.images.store.commit(&Transaction::default().create(path::template(id), &record)).await.unwrap();
        id
    }

    fn origin(&self, replaces: Option<TemplateId>) -> Download {
        let (catalog_name, checksum_url) = (Some("os:1".into()), Some(format!("{}/SUMS", self.mirror)));
        Download { catalog_name, checksum_url, replaces, progress: None }
    }

    async fn until(&self, id: TemplateId, is_reached: impl Fn(&Template) -> bool) -> Template {
        let reached =
            self.images.cache.until(|world| world.templates.get(&id).is_some_and(|it| is_reached(it)));
        tokio::time::timeout(Duration::from_secs(50), reached).await.unwrap().unwrap();
        self.images.cache.world().templates[&id].record.clone()
    }

    async fn outcome(&self, id: TemplateId) -> Template {
        self.until(id, |template| template.state != TemplateState::Fetching).await
    }

    fn requested_paths(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.paths.try_recv().ok()).collect()
    }
}

#[tokio::test]
#[ignore = "needs qemu-img"]
async fn catalog_image_reports_its_progress_and_keeps_the_checksum_that_it_matched() {
    let (mut rig, image) = (Rig::start().await, disk(1));
    let mut response = ok(&image);
    let second_half = response.split_off(response.len() - image.len() / 2);
    let id = rig.add(json!({}), vec![sums(&image), response]).await;
    rig.until(id, |it| it.download.progress.is_some_and(|(bytes, total)| bytes > 0 && total == 1 << 20))
        .await;
    rig.writes.send(second_half).unwrap();

    let template = rig.outcome(id).await;
    assert_eq!(template.state, TemplateState::Ready { disk_mib: 1, file_bytes: 1 << 20 });
    assert_eq!(
        (template.checksum, template.download.progress),
        (Some(format!("{{SHA-256}}{}", sha256(&image))), None)
    );
    assert!(rig.images.has(id));
    assert_eq!(rig.requested_paths(), ["/SUMS", "/a%2Bb.img"]);
}

#[tokio::test]
async fn unverified_catalog_image_fails_with_the_reason_and_leaves_no_file() {
    let (mut rig, image, newer) = (Rig::start().await, disk(1), disk(2));
    let missing = || b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n".to_vec();
    let pinned = json!({ "checksum": format!("{{SHA-256}}{}", sha256(&image)) });
    for (fields, responses, reason) in [
        (json!({}), vec![missing()], "/SUMS: the download failed: the server returned HTTP status 404"),
        (json!({}), vec![ok("<html>")], "/SUMS has no SHA-256 or SHA-512 checksum for a+b.img"),
        (json!({}), vec![ok(vec![b' '; checksum_file::BYTES_MAX + 1])], "limit exceeded"),
        (
            json!({}),
            vec![sums(&image), missing()],
            ".img: the download failed: the server returned HTTP status 404",
        ),
        (json!({}), vec![sums(&image), ok(&newer), sums(&image)], "does not match"),
        (json!({}), vec![sums(&image), ok(&newer), sums(&newer)], "changed during the download"),
        (pinned, vec![ok(&newer)], "the checksum of the image is"),
        // The mirror closes the truncated response when it waits for a request that never comes.
        (json!({}), vec![sums(&image), ok(&image)[..9000].into(), b"HTTP".into()], "end of file"),
    ] {
        let id = rig.add(fields, responses).await;
        let state = rig.outcome(id).await.state;
        assert!(
            matches!(&state, TemplateState::Failed(text) if text.contains(reason)),
            "{reason}: {state:?}"
        );
        assert_eq!(std::fs::read_dir(rig.data.path().join("images")).unwrap().count(), 0, "{reason}");
    }
}

#[tokio::test]
#[ignore = "needs qemu-img"]
async fn refresh_downloads_only_a_different_build_which_then_takes_the_name() {
    let (mut rig, image, newer) = (Rig::start().await, disk(1), disk(2));
    let first = rig.add(json!({}), vec![sums(&image), ok(&image)]).await;
    rig.outcome(first).await;
    rig.requested_paths();

    let refresh = json!({ "name": "os:1@new", "download": rig.origin(Some(first)) });
    let same = rig.add(refresh.clone(), vec![sums(&image)]).await;
    assert_eq!(rig.outcome(same).await.state, TemplateState::Failed(Download::UNCHANGED.into()));
    assert_eq!(rig.requested_paths(), ["/SUMS"]);

    let second = rig.add(refresh, vec![sums(&newer), ok(&newer)]).await;
    assert_eq!(rig.outcome(second).await.name, "os:1");
    rig.until(first, |template| template.name == "os:1@01010101").await;
    assert!(rig.images.has(first) && rig.images.has(second));
}

#[tokio::test]
async fn only_a_catalog_image_of_an_ordinary_account_may_come_from_a_private_address() {
    let mut rig = Rig::start().await;
    let id = rig.add(json!({ "download": {}, "checksum": null }), Vec::new()).await;
    let state = rig.outcome(id).await.state;
    assert!(matches!(&state, TemplateState::Failed(text) if text.contains("no public address")), "{state:?}");
}

#[tokio::test]
#[ignore = "needs qemu-img"]
async fn image_is_removed_only_if_its_template_has_a_tombstone() {
    let rig = Rig::start().await;
    let [unknown, deleted] = [8, 9].map(|id| TemplateId::from_bytes([id; 16]));
    for id in [unknown, deleted] {
        std::fs::write(rig.images.path(id), "").unwrap();
    }
    let tombstone = json!({ "name": "os", "removed_ms": 0 });
    rig.images
        .store
        .commit(&Transaction::default().create(path::removed_template(deleted), &tombstone))
        .await
        .unwrap();
    while rig.images.path(deleted).exists() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(rig.images.path(unknown).exists());
}
