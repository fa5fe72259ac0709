//! Opens the cluster state with the cloud's key, and converts a state that belongs to an earlier key.

use std::path::Path;
use std::time::{Duration, Instant};

use corral_store::{Rekey, StateKey, Store};
use tokio::time::sleep;
use zabra_client::ClientBuilder;

use crate::data_dir::keyring::Keyring;
use crate::failure::Failure;
use crate::say;
use crate::tls::keys::CloudKey;

/// How long a host without the earlier key waits for another host to begin the conversion.
const CONVERSION_WAIT: Duration = Duration::from_secs(10);

const RETRY_DELAY: Duration = Duration::from_secs(1);

const WRONG_KEY: &str = "access to the cluster state was denied because the state was created with another key; pass the same --key file as on the other hosts";

/// The place of a cluster state, and the way to it.
pub(super) struct Access<'a> {
    pub(super) client: ClientBuilder,
    pub(super) servers: &'a str,
    pub(super) root: &'a str,
    pub(super) is_external: bool,
    /// The login of an embedded ensemble's super user, whom no ACL can keep from converting a znode.
    pub(super) super_login: Option<&'a str>,
}

impl Access<'_> {
    /// Connects with `key`, once the cluster state belongs to that key.
    pub(super) async fn open(&self, data: &Path, key: &CloudKey) -> Result<Store, Failure> {
        let (mut first_refusal, mut has_reported, mut is_converted) = (None, false, false);
        loop {
            let mut earlier = Keyring::of(data).earlier()?;
            earlier.retain(|it| it != key.expose());
            let state = match self.connect(key).await? {
                Some((store, state))
                    if state == StateKey::Own || state == StateKey::Unnamed && earlier.is_empty() =>
                {
                    return Ok(if self.is_external {
                        store.without_certificate_acls().await?
                    } else {
                        store
                    });
                }
                Some((store, state)) => {
                    let _ = store.close().await;
                    Some(state)
                }
                None => None,
            };
            let (servers, root, has_own_ca) = (self.servers, self.root, !self.is_external);
            let rekey = Rekey { servers, root, key: key.expose(), earlier: &earlier, has_own_ca };
            let client =
                self.super_login.iter().fold(self.client.clone(), |it, login| it.auth("digest", *login));
            if !earlier.is_empty() && !is_converted && rekey.run(client).await? {
                is_converted = true;
                continue;
            }
            let waited = first_refusal.get_or_insert_with(Instant::now).elapsed();
            if state.is_none_or(|state| state != StateKey::Converting && waited > CONVERSION_WAIT) {
                return Err(wrong_key(data, key));
            }
            if !std::mem::replace(&mut has_reported, true) {
                say!("Waiting for a host that has the cloud's earlier key to convert the cluster state.");
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns `None` if the key gives no access.
    pub(super) async fn connect(&self, key: &CloudKey) -> Result<Option<(Store, StateKey)>, Failure> {
        match Store::connect_with(self.client.clone(), self.servers, self.root, key.expose()).await {
            Ok(store) => Ok(Some((store.clone(), store.state_key().await?))),
            Err(error) if error.is_denied() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

pub(super) fn wrong_key(data: &Path, key: &CloudKey) -> Failure {
    let hint = ". This host's key file begins with a byte-order mark, which counts as part of the key";
    Failure::Local(format!(
        "{WRONG_KEY}{}. If the cloud's key was replaced, run `corral key rotate` here with the new key. If the state was \
         restored from an earlier backup, copy the key of that time into {}",
        if key.has_byte_order_mark() { hint } else { "" },
        Keyring::of(data).earlier_directory().display()
    ))
}
