//! Tests of two hosts that share a real ensemble. The tests play the guests, by writing to their files.

use std::fs;
use std::time::Duration;

use corral_model::{Destination, HostId, Resource as _, UefiStore};
use corral_planner::host::Guest;
use tempfile::TempDir;

use super::*;

const ZONE: ZoneId = ZoneId::from_bytes([1; 16]);
const VM: VmId = VmId::from_bytes([2; 16]);

/// The offset of the only variable.
const VARIABLE: usize = 200;
const DEFAULT: u8 = 0xff;

struct Cloud {
    store: Store,
    _server: zabra_embedded::Server,
}

impl Cloud {
    async fn start() -> Self {
        let server = zabra_embedded::Server::start().await.unwrap();
        let store = Store::connect(&server.connect_string(), "/corral", "key", Duration::from_secs(30))
            .await
            .unwrap();
        let parents = ["", "/uefi", "/uefi/02"].map(|name| format!("/{ZONE}{name}"));
        store.create_missing_znodes(parents.into_iter()).await.unwrap();
        store.commit(&UefiStore::default().create(ZONE, VM)).await.unwrap();
        Self { store, _server: server }
    }

    fn host(&self) -> Host {
        self.agent(tempfile::tempdir().unwrap())
    }

    fn agent(&self, directory: TempDir) -> Host {
        let disks = Disks::open(directory.path(), crate::storage::simulated::TOOLS.disks).unwrap();
        Host { nvram: Nvram::open(directory.path(), disks, self.store.clone(), ZONE).unwrap(), directory }
    }

    fn stored(&self) -> Stored {
        Stored { store: self.store.clone(), zone: ZONE }
    }

    async fn saved(&self) -> Option<u8> {
        self.stored().peek(VM).await.unwrap().map(|image| image.bytes[VARIABLE])
    }

    async fn await_saved(&self, value: u8) {
        zabra_testkit::eventually_async("the variables are saved", async || {
            self.saved().await == Some(value)
        })
        .await;
    }

    async fn overwrite(&self, record: UefiStore, packed: Vec<u8>) {
        let read = self.stored().read(VM).await.unwrap().unwrap().record;
        self.store.commit(&record.replace(ZONE, VM, &read, packed)).await.unwrap();
    }
}

struct Host {
    nvram: Nvram,
    directory: TempDir,
}

impl Host {
    /// Starts an instance, and returns its variable.
    async fn start(&mut self, epoch: u64) -> Result<u8, String> {
        let instance = Instance { vm: VM, epoch: Epoch(epoch) };
        self.nvram.prepare_start(instance).await.map_err(|error| error.to_string())?;
        Ok(fs::read(self.nvram.saver.file(VM)).unwrap()[VARIABLE])
    }

    fn set(&self, offset: usize, value: u8) {
        let file = fs::File::options().write(true).open(self.nvram.saver.file(VM)).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, &[value], offset as u64).unwrap();
    }

    async fn observe(&mut self, epoch: u64, is_arrival: bool) {
        let guest = Guest { epoch: Epoch(epoch), shutdown_elapsed_ms: None, is_stuck: false, is_arrival };
        let observed = ObservedHost { guests: [(VM, guest)].into(), ..ObservedHost::default() };
        self.nvram.observe(&observed).await.unwrap();
    }

    async fn observe_end(&mut self) {
        self.nvram.observe(&ObservedHost::default()).await.unwrap();
        assert!(!self.nvram.saver.file(VM).exists());
    }

    /// Ends the agent, whose guest then sets its variable.
    fn set_without_agent(self, value: u8) -> TempDir {
        self.nvram.owners.send_replace(BTreeMap::new());
        self.set(VARIABLE, value);
        self.directory
    }
}

#[tokio::test]
async fn failover_finds_the_variables_and_the_old_instance_cannot_overwrite_them() {
    let cloud = Cloud::start().await;
    let [mut old, mut new] = [cloud.host(), cloud.host()];
    assert_eq!(old.start(1).await, Ok(DEFAULT));
    old.set(VARIABLE, 1);
    cloud.await_saved(1).await;
    assert_eq!(new.start(2).await, Ok(1));
    old.set(VARIABLE, 7);
    old.observe_end().await;
    assert_eq!(cloud.saved().await, Some(1));
    assert!(old.start(1).await.unwrap_err().contains("a later start"));
    new.set(VARIABLE, 2);
    new.observe_end().await;
    assert_eq!(old.start(3).await, Ok(2));
}

#[tokio::test]
async fn arrival_saves_and_fences_the_source_only_after_it_has_resumed() {
    let cloud = Cloud::start().await;
    let [mut source, mut destination] = [cloud.host(), cloud.host()];
    source.start(1).await.unwrap();
    cloud.await_saved(DEFAULT).await;
    destination.nvram.prepare_arrival(VM).await.unwrap();
    let to = Destination { host: HostId::from_bytes([3; 16]), epoch: Epoch(2) };
    let receiving = ObservedHost { transfers: [(VM, to)].into(), ..ObservedHost::default() };
    destination.nvram.observe(&receiving).await.unwrap();
    destination.set(VARIABLE, 7);
    destination.observe(2, true).await;
    destination.observe_end().await;
    source.set(VARIABLE, 1);
    cloud.await_saved(1).await;

    destination.nvram.prepare_arrival(VM).await.unwrap();
    destination.set(VARIABLE, 2);
    destination.observe(3, false).await;
    cloud.await_saved(2).await;
    source.observe_end().await;
    assert_eq!(cloud.saved().await, Some(2));
}

#[tokio::test]
async fn restarted_agent_saves_the_file_of_an_ended_vm_unless_the_host_has_rebooted() {
    let cloud = Cloud::start().await;
    let mut host = cloud.host();
    host.start(1).await.unwrap();
    let mut host = cloud.agent(host.set_without_agent(1));
    host.observe_end().await;
    assert_eq!(host.start(2).await, Ok(1));

    let mut host = cloud.agent(host.set_without_agent(7));
    host.nvram.boot = "another boot".into();
    host.observe_end().await;
    assert_eq!(host.start(3).await, Ok(1));
}

#[tokio::test]
async fn erased_store_is_not_saved_and_a_reset_is_not_undone() {
    let cloud = Cloud::start().await;
    let mut host = cloud.host();
    host.start(1).await.unwrap();
    host.set(VARIABLE, 1);
    cloud.await_saved(1).await;
    host.set(40, 0xff);
    host.set(VARIABLE, 7);
    host.observe_end().await;
    assert_eq!(host.start(2).await, Ok(1));

    let world = cloud.store.read([UefiStore::path(ZONE, VM)]).await.unwrap();
    cloud.store.commit(&world.reset_uefi_variables(ZONE, VM)).await.unwrap();
    assert_eq!(host.start(3).await, Ok(DEFAULT));
}

#[tokio::test]
async fn variables_that_the_firmware_cannot_use_are_refused_and_kept() {
    let cloud = Cloud::start().await;
    let mut host = cloud.host();
    let mut bytes = crate::storage::simulated_firmware().remove(0).defaults;
    bytes.resize(8192, 0xff);
    let image = Image::new(bytes).unwrap();
    let record = UefiStore { layout: Some(image.layout.clone()), ..UefiStore::default() };
    cloud.overwrite(record.clone(), image.pack()).await;
    let arrival = host.nvram.prepare_arrival(VM).await.unwrap_err().to_string();
    for error in [arrival, host.start(1).await.unwrap_err()] {
        assert!(error.contains("layout 8K-") && error.contains("firmware has 4K-"), "{error}");
    }
    host.observe_end().await;
    assert_eq!(cloud.stored().peek(VM).await.unwrap(), Some(image.clone()));

    let packed = image.pack();
    for damaged in [&packed[..0], &packed[..packed.len() - 1]] {
        cloud.overwrite(record.clone(), damaged.to_vec()).await;
        assert!(host.start(2).await.unwrap_err().contains("are damaged"));
    }
}
