//! Fetching the images of templates, and copying them from host to host.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use corral_model::{
    HostId, PoolId, Template, TemplateId, TemplateState, Transaction, Versioned, World, path,
};
use corral_store::{Follower, Store};

use crate::addresses::{is_external, is_own};
use crate::disks::Disks;
use crate::download::{Allows, download};
use crate::error::Error;
use crate::exports::Exports;

/// How often all machines are gone through at most, to see which images they need.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// How many times as long as going through all machines has taken passes before the next time: the controller waits meanwhile.
const REST: u32 = 50;

/// How long it takes until images that could not be shared are tried again.
const SHARE_AGAIN: Duration = Duration::from_secs(5);

/// How the address of an image begins that is a file of the host on which it is added.
const FILE: &str = "file://";

/// The images on this machine.
#[derive(Clone, Debug)]
pub struct Images {
    store: Store,
    follower: Follower,
    disks: Disks,
    directory: PathBuf,
    is_real: bool,
    /// Where other hosts have them from, if there may be others.
    exports: Option<Exports>,
}

impl Images {
    /// The images in `directory`. Other hosts can have them from `exports`.
    ///
    /// # Errors
    /// The directory cannot be made.
    pub fn open(
        store: Store,
        follower: Follower,
        directory: &Path,
        is_real: bool,
        exports: Option<Exports>,
    ) -> Result<Self, Error> {
        let disks = Disks::open(directory, is_real)?;
        Ok(Self { store, follower, disks, directory: directory.into(), is_real, exports })
    }

    /// Whether machines can be made of a template here.
    pub(crate) fn has(&self, template: TemplateId) -> bool {
        self.disks.has_image(template)
    }

    /// Has the image of a template here, from another host if need be.
    pub(crate) async fn obtain(&self, template: TemplateId) -> Result<(), Error> {
        if self.disks.has_image(template) {
            return Ok(());
        }
        self.copy(template).await?;
        self.share().await;
        Ok(())
    }

    /// Copies the image of a template from the host on which it was added, or from any other that has it.
    async fn copy(&self, template: TemplateId) -> Result<(), Error> {
        let zone = self.follower.world().zone().map(|(zone, _)| zone);
        let known = self.store.read([path::template(template)]).await?.templates.remove(&template);
        let known =
            known.ok_or_else(|| Error::Image("its template was removed before it was made".into()))?;
        let Some((zone, host)) = zone.zip(known.host) else {
            return self.take(template, &known).await.map(drop);
        };
        // A storage host may run no machines itself.
        let pool = PoolId::from_bytes(*host.as_bytes());
        let origin = self.store.read([path::facts(zone, host), path::pool(zone, pool)]).await?;
        let failure = match addresses(&origin).next().or_else(|| known.exports.clone()) {
            Some(address) => match self.disks.copy_image(template, &address).await {
                Ok(()) => return Ok(()),
                Err(error) => Some(error.to_string()),
            },
            // The origin's file or address may hold something else by now, so the copies of others come first.
            None if self.exports.is_some() && self.is_real && origin.hosts.is_empty() => None,
            None => return self.take(template, &known).await.map(drop),
        };
        for address in addresses(&self.store.read_present(zone).await?) {
            if self.disks.copy_image(template, &address).await.is_ok() {
                return Ok(());
            }
        }
        if failure.is_none() && !known.url.starts_with(FILE) {
            return self.take(template, &known).await.map(drop);
        }
        let reason = failure.unwrap_or_else(|| "it was removed, or has no QEMU".into());
        Err(Error::Image(format!(
            "its image cannot be copied from the host on which it was added ({reason}), nor from another. If that host is gone \
             for good, add the image anew"
        )))
    }

    /// Fetches the images of templates that wait for this host to do so, one after the other, and removes those that
    /// nobody needs.
    ///
    /// # Errors
    /// The ensemble cannot be reached, or a file failed.
    pub async fn keep(&self, host: HostId) -> Result<(), Error> {
        let mut follower = self.follower.clone();
        let exports = match &self.exports {
            Some(exports) => exports.address().await.map(|address| address.to_string()),
            None => None,
        };
        // Once each: a copy of this host's directory would write its own address back.
        let mut written = BTreeSet::new();
        loop {
            let began = Instant::now();
            let (waiting, needed, machines) = {
                let world = follower.look();
                let is_ours = |id: &TemplateId, template: &Template| match template.state {
                    TemplateState::Fetching => template.host.is_none_or(|of| of == host),
                    // This host has another address since.
                    TemplateState::Ready { .. } => {
                        template.host == Some(host) && template.exports != exports && !written.contains(id)
                    }
                    TemplateState::Failed(_) => false,
                };
                let waiting = world.templates.iter().find(|(id, template)| is_ours(id, template));
                // Disks share with their image what they have not changed.
                let of_machines = world.vms.values().filter_map(|entry| Some(entry.vm.as_ref()?.template));
                let needed: BTreeSet<_> = world.templates.keys().copied().chain(of_machines).collect();
                let machines = world.vms.iter().filter(|(_, entry)| entry.vm.is_some()).map(|(&id, _)| id);
                let machines: BTreeSet<_> = machines.collect();
                (waiting.map(|(&id, template)| (id, template.clone())), needed, machines)
            };
            let rest = (began.elapsed() * REST).clamp(LOOK_AGAIN, 10 * LOOK_AGAIN);
            self.disks.keep_images(&needed, &machines)?;
            let is_shared = self.share().await;
            let Some((id, template)) = waiting else {
                tokio::time::sleep(if is_shared { rest } else { SHARE_AGAIN }).await;
                if is_shared {
                    follower.changed().await?;
                }
                continue;
            };
            let mut fetched = Template { exports: exports.clone(), ..template.record.clone() };
            if template.state == TemplateState::Fetching {
                let taken = self.take(id, &template).await;
                fetched.state = taken.unwrap_or_else(|error| TemplateState::Failed(error.to_string()));
                // Whoever reads that it is ready may come for it at once.
                self.share().await;
            }
            let news = Transaction::default().set(path::template(id), &template, &fetched);
            match self.store.commit(&news).await {
                Ok(()) => written.extend([id]),
                // It was removed meanwhile, or another host was quicker.
                Err(corral_store::Error::Changed(_)) => {}
                Err(error) => return Err(error.into()),
            }
            // What was written here has to come back before the template is looked at again.
            let is_newer = |now: &Versioned<Template>| now.version > template.version;
            follower.until(|world| world.templates.get(&id).is_none_or(is_newer)).await?;
        }
    }

    /// Lets other hosts have what is here, and says whether they can. This host can use its images either way.
    async fn share(&self) -> bool {
        let Some(exports) = &self.exports else { return true };
        let shared = async {
            let images =
                self.disks.images()?.into_iter().map(|template| (template, self.disks.image(template)));
            exports.share_images(&images.collect::<Vec<_>>()).await
        };
        shared
            .await
            .inspect_err(|error| tracing::error!(%error, "other hosts cannot have the images of this one"))
            .is_ok()
    }

    async fn take(&self, id: TemplateId, template: &Template) -> Result<TemplateState, Error> {
        let local = template.url.strip_prefix(FILE).map(PathBuf::from);
        let (file, is_ours) = match local {
            Some(file) => (file, false),
            None => (self.download(id, template).await?, true),
        };
        let taken = self.disks.take_image(id, &file, template.format).await;
        if is_ours {
            std::fs::remove_file(&file).map_err(Error::file("removing", file))?;
        }
        taken.map(|size| TemplateState::Ready { disk_mib: size.disk_mib, file_bytes: size.file_bytes })
    }

    async fn download(&self, id: TemplateId, template: &Template) -> Result<PathBuf, Error> {
        let file = self.directory.join(format!("images/{id}.download"));
        let hosts = self.hosts();
        let is_elsewhere = |ip: IpAddr| is_external(ip, &hosts, is_own);
        let allows = (!template.anywhere).then_some(&is_elsewhere as Allows<'_>);
        download(&template.url, &file, allows).await?;
        Ok(file)
    }

    /// The addresses of the cloud's own hosts.
    fn hosts(&self) -> BTreeSet<IpAddr> {
        let world = self.follower.world();
        let hosts = world.hosts.values().filter_map(|host| host.facts.as_ref()?.address.parse().ok());
        let pools = world.pools.values().filter_map(|pool| pool.pool.as_ref()?.address.parse().ok());
        hosts.chain(pools.map(|address: SocketAddr| address.ip())).collect()
    }
}

/// Where these storage hosts, and then these hosts, share their images.
fn addresses(world: &World) -> impl Iterator<Item = String> {
    let pools = world.pools.values().filter_map(|entry| Some(entry.pool.as_ref()?.address.clone()));
    pools.chain(world.hosts.values().filter_map(|entry| entry.facts.as_ref()?.exports.clone()))
}
