//! The reads with which the controller and the agents compare a restored cluster state with the hosts' memories.

use corral_model::{NetworkId, NetworkSpec, Resource as _, RestoredNetwork, Timeline, World, ZoneId, path};
use zabra_types::Zxid;

use crate::store::{Error, Store};

impl Store {
    /// Reads all records of these networks, and the zone's timeline.
    ///
    /// # Errors
    /// The ensemble cannot be reached.
    pub async fn read_networks(&self, zone: ZoneId, networks: &[NetworkId]) -> Result<World, Error> {
        let mut paths = vec![Timeline::path(zone, zone)];
        // These come first, so that the rules are at least as new as these records say.
        paths.extend(networks.iter().map(|&id| RestoredNetwork::path(zone, id)));
        let mut world = self.read(paths).await?;
        let specs = networks.iter().map(|&id| NetworkSpec::path(zone, id)).collect();
        world.nets = self.read(self.with_children(specs).await?).await?.nets;
        Ok(world)
    }

    /// Returns the zxid of the last change to a network or a host's plan before a restore that no controller has noticed
    /// yet, or 0 if there is no such restore. `epoch` is the ensemble's current epoch.
    pub(crate) async fn backup_zxid(&self, epoch: u32) -> Result<i64, Error> {
        let cloud = self.read([path::CLOUD.to_owned()]).await?.cloud;
        let Some(zone) = cloud.map(|it| it.zone) else { return Ok(0) };
        let timelines = self.read([Timeline::path(zone, zone)]).await?.timelines;
        let before = timelines.get(&zone).map(|it| it.epoch).filter(|&it| Timeline::has_jumped(it, epoch));
        let Some(before) = before else { return Ok(0) };
        let directory = NetworkSpec::DIRECTORY.path(zone);
        let mut paths = self.with_children(self.children_of(&directory).await?).await?;
        paths.extend(self.children_of(&path::hosts(zone)).await?.into_iter().map(|it| it + "/plan"));
        paths.push(directory);
        let pending: Vec<_> = paths.into_iter().map(|path| self.client().exists(path).send()).collect();
        let mut last = 0;
        for stat in pending {
            let zxids = stat.await?.into_iter().flat_map(|it| [it.mzxid, it.pzxid]);
            let is_older = |&zxid: &i64| !Timeline::has_jumped(before, Zxid::from_raw(zxid).epoch().get());
            last = zxids.filter(is_older).fold(last, i64::max);
        }
        Ok(last)
    }

    async fn with_children(&self, parents: Vec<String>) -> Result<Vec<String>, Error> {
        let mut all = parents.clone();
        for parent in &parents {
            all.extend(self.children_of(parent).await?);
        }
        Ok(all)
    }

    async fn children_of(&self, parent: &str) -> Result<Vec<String>, Error> {
        match self.client().children(parent).await {
            Ok(names) => Ok(names.iter().map(|name| format!("{parent}/{name}")).collect()),
            Err(error) if error.is_no_node() => Ok(Vec::new()),
            Err(error) => Err(error.into()),
        }
    }
}
