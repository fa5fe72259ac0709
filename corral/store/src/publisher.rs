//! Keeps the published settings, which outside ZooKeeper clients may read, equal to the cluster state.

use std::time::Duration;

use corral_model::settings::SETTINGS_READER_PASSWORD;
use corral_model::{Purpose, Scope, Secret, Transaction, path};
use corral_planner::published::{self, Tree};
use tokio::time::sleep;
use zabra_client::{Acl, Client, Perms};
use zabra_recipes::lock::{Lock as _, Mutex};

use crate::cache::StateCache;
use crate::login::digest_hash;
use crate::store::{Error, Store, send};

/// The lock that elects the process that publishes. The controller's lock would not do, because a host with an
/// earlier release may hold it.
const LOCK: &str = "/publishing";

/// The user name of outside clients.
const READER: &str = "settings";

/// The minimum time between two comparisons, which limits their cost in a busy cloud.
const PAUSE: Duration = Duration::from_millis(100);

/// The maximum number of writes in one transaction. They stay below the limit of 1 MB.
const WRITES_MAX: usize = 400;

/// Waits to be elected, and then publishes the settings until the session ends. Call it again when it returns.
///
/// `owns_ensemble` says that no other application uses the ensemble. Before outside clients get access, such an
/// ensemble is made read-only for them.
///
/// # Errors
/// The ensemble rejects a request, or the session has ended.
pub async fn publish_settings(
    store: &Store,
    mut cache: StateCache,
    owns_ensemble: bool,
) -> Result<(), Error> {
    let guard = Mutex::new(store.client(), LOCK)?.acquire().await?;
    let (mut client, mut found, mut applied_password) = (store.client().clone(), Tree::new(), None);
    while guard.is_held() {
        let (wanted, password) = {
            let world = cache.world_and_mark_seen();
            (published::tree(&world), world.setting(&SETTINGS_READER_PASSWORD, Scope::Cloud))
        };
        if applied_password.as_ref() != Some(&password) {
            let reader = reader_acl(store, &password);
            if owns_ensemble && reader.is_some() {
                store.forbid_outside_writes().await?;
            }
            client = store.client().with_acl(store.client().default_acl().into_iter().chain(reader.clone()));
            found = read_and_grant(&client, reader.as_ref()).await?;
            applied_password = Some(password);
        }
        for writes in published::changes(&found, &wanted).chunks(WRITES_MAX) {
            send(client.transaction().check(guard.path(), -1), &Transaction { writes: writes.to_vec() })
                .await?;
        }
        found = wanted;
        sleep(PAUSE).await;
        tokio::select! {
            changed = cache.changed() => changed?,
            _ = guard.lost() => break,
        }
    }
    Ok(())
}

/// Returns the ACL entry for outside clients, given the stored value of their password.
fn reader_acl(store: &Store, stored: &str) -> Option<Acl> {
    let purpose = Purpose::new(SETTINGS_READER_PASSWORD.definition.name);
    let opened = store.sealer().open(purpose, &Secret::from_stored(stored.into()));
    let password =
        opened.inspect_err(|error| tracing::warn!(%error, "outside clients cannot read the settings"));
    let hash = digest_hash(READER, &password.ok().filter(|password| !password.is_empty())?);
    Some(Acl::new(Perms::READ, "digest", &format!("{READER}:{hash}")))
}

/// Reads the published znodes. Gives the client's default ACL to those whose read-only entry is not `reader`.
async fn read_and_grant(client: &Client, reader: Option<&Acl>) -> Result<Tree, Error> {
    let mut tree = Tree::new();
    let root = client.exists(path::PUBLISHED_SETTINGS).await?.map(|_| path::PUBLISHED_SETTINGS.to_owned());
    let mut level: Vec<_> = root.into_iter().collect();
    while !level.is_empty() {
        let read = |path: String| {
            (client.get(&path).send(), client.acl(&path).send(), client.children(&path).send(), path)
        };
        let pending: Vec<_> = level.drain(..).map(read).collect();
        let mut grants = Vec::new();
        for (data, acl, children, path) in pending {
            if !acl.await?.0.iter().filter(|entry| entry.perms != Perms::ALL).eq(reader) {
                grants.push(client.set_acl(&path, client.default_acl()).send());
            }
            level.extend(children.await?.iter().map(|child| format!("{path}/{child}")));
            tree.insert(path, data.await?.0.to_vec());
        }
        for grant in grants {
            grant.await?;
        }
    }
    Ok(tree)
}
