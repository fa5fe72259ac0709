//! Converts a cluster state that belongs to an earlier key of the cloud, after a rotation or the restore of a backup.
//!
//! The ACL of the cloud's record names the key to which the state belongs. During a conversion, that ACL has a further
//! entry with the earlier key's hash, and no host uses the state. Every step can be repeated, so another host continues
//! after a crash.

use corral_model::{Extract, HasSecret as _, Purpose, Resource as _, Transaction, World, hex, path};
use corral_planner::rotation::is_root_administrator;
use futures_util::future::{join_all, try_join_all};
use zabra_client::{Acl, Client, ClientBuilder, Perms};
use zabra_recipes::lock::{Lock as _, Mutex};

use crate::clock::now_ms;
use crate::host_key::HostKey;
use crate::login::{USER, digest_hash, host_acl, login};
use crate::sealer::Sealer;
use crate::store::{Error, Store, apply_or_log, send};

/// The user name in the ACL entry that marks a conversion. The entry grants nothing, because its hash is that of a
/// login with another name.
const CONVERTING: &str = "converting";

/// The number of znodes that are converted at once.
const PARALLEL_MAX: usize = 256;

/// The znodes outside the cluster state whose ACL Corral may have set.
const BUILT_IN: [&str; 3] = ["/", "/zookeeper", "/zookeeper/quota"];

/// The key to which a cluster state belongs, compared with that of a [`Store`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateKey {
    /// The state belongs to the store's key, or does not exist yet.
    Own,
    /// The conversion to the store's key has begun.
    Converting,
    /// The state belongs to another key.
    Other,
    /// The ACL names no key, because an operator has replaced it.
    Unnamed,
}

impl Store {
    /// Returns the key to which the cluster state belongs.
    ///
    /// # Errors
    /// The ensemble cannot be reached.
    pub async fn state_key(&self) -> Result<StateKey, Error> {
        match cloud_acl(self.client()).await {
            Ok(acl) => Ok(acl.map_or(StateKey::Own, |acl| state_key(&acl, self.own_acl()))),
            Err(error) if error.is_denied() => Ok(StateKey::Other),
            Err(error) => Err(error),
        }
    }
}

/// The keys and the place of a cluster state.
#[derive(Clone, Copy)]
pub struct Rekey<'a> {
    /// The connect string of the ensemble.
    pub servers: &'a str,
    /// The znode that holds the cluster state.
    pub root: &'a str,
    /// The cloud's key.
    pub key: &'a str,
    /// The keys that the cloud had before.
    pub earlier: &'a [String],
    /// Whether the ensemble accepts only the certificates that derive from `key`. ACLs then keep their entries for
    /// certificates.
    pub has_own_ca: bool,
}

impl Rekey<'_> {
    /// Converts the cluster state, or waits until another host has done so. Returns false if the state belongs to none
    /// of the keys.
    ///
    /// # Errors
    /// The ensemble rejects a request, or cannot be reached.
    pub async fn run(self, client: ClientBuilder) -> Result<bool, Error> {
        let keys = self.earlier.iter().map(String::as_str).chain([self.key]);
        // A new session would not hold the lock.
        let client = keys.fold(client.renew_expired(false), |it, key| it.auth("digest", login(USER, key)));
        let own = host_acl(self.key);
        let top = client.connect(self.servers).await?.with_acl([own.clone()]);
        let sealer = Sealer::new(self.key);
        let conversion = Conversion {
            keys: self,
            client: top.chroot(self.root)?,
            // The holder of an earlier key cannot take a lock whose name it does not know.
            lock: format!("/rekey-{}", hex(&sealer.derive_key("conversion lock")[..8])),
            earlier: self.earlier.iter().map(|key| Sealer::new(key)).collect(),
            top,
            own,
            sealer,
        };
        let result = conversion.run().await;
        let _ = conversion.top.close().await;
        result
    }
}

struct Conversion<'a> {
    keys: Rekey<'a>,
    top: Client,
    /// The same session, chrooted to the cluster state.
    client: Client,
    own: Acl,
    lock: String,
    sealer: Sealer,
    earlier: Vec<Sealer>,
}

/// A converted znode.
struct Node {
    path: String,
    data: Vec<u8>,
    version: i32,
    children: Vec<String>,
}

impl Conversion<'_> {
    async fn run(&self) -> Result<bool, Error> {
        let acl = match cloud_acl(&self.client).await {
            Ok(Some(acl)) => acl,
            Err(error) if !error.is_denied() => return Err(error),
            _ => return Ok(false),
        };
        if state_key(&acl, &self.own) == StateKey::Own {
            return Ok(true);
        }
        let names = |key: &&String| {
            let hash = digest_hash(USER, key);
            acl.iter().any(|entry| [USER, CONVERTING].iter().any(|user| entry.id == format!("{user}:{hash}")))
        };
        let Some(owner) = self.keys.earlier.iter().find(names) else { return Ok(false) };
        let guard = Mutex::new(&self.client, &self.lock)?.acquire().await?;
        if cloud_acl(&self.client).await?.is_some_and(|acl| state_key(&acl, &self.own) != StateKey::Own) {
            self.convert(owner, &acl).await?;
        }
        guard.release().await?;
        Ok(true)
    }

    async fn convert(&self, owner: &str, cloud_acl: &[Acl]) -> Result<(), Error> {
        tracing::warn!("converting the cluster state to the cloud's new key");
        let mark = Acl::new(Perms::READ, "digest", &format!("{CONVERTING}:{}", digest_hash(USER, owner)));
        self.client.set_acl(path::CLOUD, self.converted(cloud_acl).into_iter().chain([mark])).await?;
        self.convert_built_in().await?;
        let (mut world, mut pending) = (World::default(), vec![String::from("/")]);
        let mut denied = None;
        while !pending.is_empty() {
            let paths = pending.split_off(pending.len().saturating_sub(PARALLEL_MAX));
            for node in join_all(paths.into_iter().map(|path| self.convert_node(path))).await {
                let node = match node {
                    // The other znodes must not stay open to the earlier key meanwhile.
                    Err(error) if error.is_denied() => {
                        denied = Some(error);
                        continue;
                    }
                    node => node?,
                };
                let Some(Node { path, data, version, children }) = node else { continue };
                let children = children.iter().map(|child| format!("{}/{child}", path.trim_end_matches('/')));
                pending.extend(children.filter(|child| *child != self.lock));
                if path == path::CLOUD
                    || path.starts_with("/catalog/")
                    || matches!(path.split('/').nth(2), Some("vms" | "extracts"))
                {
                    apply_or_log(&mut world, &path, Some((&data, version)));
                }
            }
        }
        if let Some(error) = denied {
            tracing::error!(%error, "cannot convert a znode; reset its ACL or delete it as the ensemble's super user");
            return Err(error);
        }
        for changes in record_changes(&world, &Sealer::new(owner), &self.sealer).chunks(PARALLEL_MAX) {
            try_join_all(changes.iter().map(|change| send(self.client.transaction(), change))).await?;
        }
        self.client.set_acl(path::CLOUD, self.converted(cloud_acl)).await?;
        tracing::warn!("converted the cluster state to the cloud's new key");
        Ok(())
    }

    /// Returns the ACL that replaces `acl`. The publisher of the settings adds the entries for their readers again.
    fn converted(&self, acl: &[Acl]) -> Vec<Acl> {
        let kept = acl.iter().filter(|entry| self.keys.has_own_ca && entry.scheme == "x509");
        std::iter::once(&self.own).chain(kept).cloned().collect()
    }

    /// Replaces only the entries of earlier keys, because other applications may use these znodes.
    async fn convert_built_in(&self) -> Result<(), Error> {
        let is_earlier = |entry: &Acl| self.keys.earlier.iter().any(|key| *entry == host_acl(key));
        for path in BUILT_IN {
            let acl = match self.top.acl(path).await {
                Err(error) if error.is_no_node() || error.is_no_auth() => continue,
                found => found?.0,
            };
            if acl.iter().any(is_earlier) {
                let others = acl.iter().filter(|entry| !is_earlier(entry));
                self.top.set_acl(path, others.chain([&self.own]).cloned()).await?;
            }
        }
        Ok(())
    }

    /// Returns `None` if the znode is gone.
    async fn convert_node(&self, path: String) -> Result<Option<Node>, Error> {
        let convert = async {
            let (acl, stat) = self.client.acl(&path).await?;
            // A session with an earlier key could otherwise hold its locks for as long as it lasts.
            if stat.ephemeral_owner != 0 {
                self.client.delete(&path).await?;
                return Ok(None);
            }
            // The ACL comes first, so that the holder of an earlier key can add no child and change no data unseen.
            let converted = self.converted(&acl);
            if path != path::CLOUD && acl != converted {
                self.client.set_acl(&path, converted).await?;
            }
            let (data, children) = (self.client.get(&path).send(), self.client.children(&path).send());
            let ((data, stat), children) = (data.await?, children.await?);
            let resealed =
                str::from_utf8(&data).ok().and_then(|text| self.sealer.resealed(text, &self.earlier));
            let (data, version) = match resealed {
                Some(text) => {
                    let stat = self.client.set(&path, &text).version(stat.version).await?;
                    (text.into_bytes(), stat.version)
                }
                None => (data.to_vec(), stat.version),
            };
            Ok::<_, zabra_client::Error>(Some(Node { path: path.clone(), data, version, children }))
        };
        match convert.await {
            Err(error) if error.is_no_node() => Ok(None),
            result => Ok(result?),
        }
    }
}

/// Returns the ACL of the cloud's record, or `None` before the cloud is founded.
async fn cloud_acl(client: &Client) -> Result<Option<Vec<Acl>>, Error> {
    client.sync("/").await?;
    match client.acl(path::CLOUD).await {
        Err(error) if error.is_no_node() => Ok(None),
        found => Ok(Some(found?.0)),
    }
}

fn state_key(acl: &[Acl], own: &Acl) -> StateKey {
    let has_user =
        |user| acl.iter().any(|entry| entry.id.split_once(':').is_some_and(|(name, _)| name == user));
    match acl.contains(own) {
        true if has_user(CONVERTING) => StateKey::Converting,
        true => StateKey::Own,
        false if has_user(USER) => StateKey::Other,
        false => StateKey::Unnamed,
    }
}

/// Returns the transactions that keep the SSH host keys of VMs, revoke all users, and replace the download tokens
/// and the API keys of root administrators.
fn record_changes(world: &World, owner: &Sealer, sealer: &Sealer) -> Vec<Transaction> {
    let Some((zone, _)) = world.zone() else { return Vec::new() };
    let vms = world.vms.specs().filter(|(_, known)| known.seed.host_key.is_none()).map(|(id, known)| {
        let mut vm = known.record.clone();
        vm.seed.host_key = Some(HostKey::of(owner, id).sealed(sealer));
        Transaction::default().set(path::vm(zone, id), known, &vm)
    });
    let users = world.users.specs().map(|(id, known)| {
        let mut user = known.record.clone();
        user.revoke(None, now_ms());
        if is_root_administrator(world, &user) {
            // Keys that follow from the cloud's key would return with each restore of an earlier backup.
            user.keys = user.keys.take().map(|_| sealer.new_api_keys());
            if let Some(suspended) = &mut user.suspended {
                suspended.saved.keys = None;
            }
        }
        Transaction::default().set(path::user(id), known, &user)
    });
    let extracts = world.extracts.specs().map(|(id, known)| {
        let (mut extract, token) =
            (known.record.clone(), hex(&sealer.derive_key(&format!("download token of {id}"))));
        extract.replace_secret(sealer.seal(Purpose::DOWNLOAD_TOKEN, &token));
        Transaction::default().set(Extract::path(zone, id), known, &extract)
    });
    vms.chain(users).chain(extracts).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corral_model::Secret;
    use zabra_client::CreateMode;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    async fn rekey(servers: &str, key: &str, earlier: &[&str]) -> bool {
        let earlier: Vec<_> = earlier.iter().map(|&key| key.to_owned()).collect();
        let rekey = Rekey { servers, root: "/corral", key, earlier: &earlier, has_own_ca: false };
        rekey.run(Client::builder()).await.unwrap()
    }

    /// Returns a store with the key `old`, which has a secret in `/a/b`, a lock and a znode that is open to all.
    async fn old_state(servers: &str) -> Store {
        let old = Store::connect(servers, "/corral", "old", TIMEOUT).await.unwrap();
        let (client, secret) = (old.client(), old.sealer().seal(Purpose::CEPH_KEY, "hunter2"));
        client.create(path::CLOUD, "").await.unwrap();
        client.create("/a", "").acl([Acl::world(Perms::ALL)]).await.unwrap();
        client.create("/a/b", secret.as_stored()).await.unwrap();
        client.transaction().create_mode("/a/lock", "", CreateMode::Ephemeral).commit().await.unwrap();
        old.forbid_outside_writes().await.unwrap();
        old
    }

    async fn assert_converted(servers: &str, key: &str) {
        let new = Store::connect(servers, "/corral", key, TIMEOUT).await.unwrap();
        assert_eq!(new.state_key().await.unwrap(), StateKey::Own);
        assert_eq!(new.client().children("/a").await.unwrap(), ["b"]);
        let stored = String::from_utf8(new.client().get("/a/b").await.unwrap().0.to_vec()).unwrap();
        assert_eq!(new.sealer().open(Purpose::CEPH_KEY, &Secret::from_stored(stored)).unwrap(), "hunter2");
    }

    #[tokio::test]
    async fn conversion_locks_an_open_session_of_the_earlier_key_out() {
        let server = zabra_embedded::Server::start().await.unwrap();
        let servers = &server.connect_string();
        let old = old_state(servers).await;
        assert!(!rekey(servers, "new", &["other"]).await);
        assert_eq!(old.state_key().await.unwrap(), StateKey::Own);

        assert!(rekey(servers, "new", &["other", "old"]).await);
        assert_converted(servers, "new").await;
        for path in ["/", path::CLOUD, "/a", "/a/b"] {
            assert!(old.client().get(path).await.unwrap_err().is_no_auth(), "{path}");
        }
        assert!(Store::connect(servers, "/corral", "old", TIMEOUT).await.unwrap_err().is_denied());
    }

    #[tokio::test]
    async fn interrupted_conversion_is_completed_even_with_a_later_key() {
        for key in ["new", "later"] {
            let server = zabra_embedded::Server::start().await.unwrap();
            let servers = &server.connect_string();
            let old = old_state(servers).await;
            // The conversion stops at a znode that it may not change.
            let foreign = Acl::new(Perms::ALL, "digest", "other:hash");
            old.client().create("/a/c", "").acl([foreign]).await.unwrap();
            let earlier = ["old".to_owned()];
            let first = Rekey { servers, root: "/corral", key: "new", earlier: &earlier, has_own_ca: false };
            assert!(first.run(Client::builder()).await.unwrap_err().is_denied());
            let new = Store::connect(servers, "/corral", "new", TIMEOUT).await.unwrap();
            assert_eq!(new.state_key().await.unwrap(), StateKey::Converting);
            assert!(old.client().get("/a/b").await.unwrap_err().is_no_auth());

            new.client().delete("/a/c").await.unwrap();
            assert!(rekey(servers, key, if key == "new" { &["old"] } else { &["old", "new"] }).await);
            assert_converted(servers, key).await;
        }
    }
}
