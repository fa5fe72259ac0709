//! Creates and removes RBD images. An image is filled under a temporary name and then renamed, so an image
//! with a final name is complete. Ceph refuses to rename over an existing image.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use corral_model::HostId;
use rustix::io::Errno;
use tokio::time::{Instant, sleep};

use super::client::{Client, Failure, Report, TIMEOUT, unless};
use super::output::{self, Change, Info, Trashed};
use super::register::missing;
use crate::error::Error;

/// The text between an image's final name and the rest of a temporary name.
pub(super) const TEMPORARY: &str = ".new-";

/// How long to retry removing an image that is open. Ceph lists a killed program as a client for 30 s.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// The images of one pool.
#[derive(Clone, Debug)]
pub(super) struct RbdImages {
    pub(super) client: Arc<Client>,
    pub(super) host: HostId,
}

/// Returns the time within which a program must get through one percent of an image, at 1 MiB/s.
fn limit_for(size_mib: u64) -> Duration {
    2 * TIMEOUT + Duration::from_secs(size_mib / 100)
}

impl RbdImages {
    /// Looks up an image, or a snapshot written `IMAGE@SNAPSHOT`.
    pub(super) async fn find(&self, name: &str) -> Result<Option<Info>, Failure> {
        let text =
            unless(Errno::NOENT, self.client.rbd(&["info", "--format=json", &self.client.spec(name)]).await)?;
        text.map(|text| self.client.parsed("rbd info", output::info(&text))).transpose()
    }

    /// Returns the size of an image or snapshot that must exist.
    pub(super) async fn size_mib(&self, name: &str) -> Result<u64, Error> {
        Ok(self.find(name).await?.ok_or_else(|| missing(&self.client.spec(name)))?.size_mib())
    }

    /// Lists the pool's images, including those whose removal is unfinished.
    pub(super) async fn list(&self) -> Result<Vec<String>, Failure> {
        let text = self.client.rbd(&["ls", "--format=json", &self.client.access.pool]).await?;
        self.client.parsed("rbd ls", output::names(&text))
    }

    /// Returns the beginning of the temporary names that this host uses for the image `name`.
    pub(super) fn own_prefix(&self, name: &str) -> String {
        format!("{name}{TEMPORARY}{}-", self.host)
    }

    /// Returns a temporary name that no earlier program can still be working on.
    pub(super) fn temporary(&self, name: &str) -> String {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        format!("{}{now:x}-{}", self.own_prefix(name), COUNT.fetch_add(1, Ordering::Relaxed))
    }

    /// Creates the object that lists the pool's trash. `rbd rm` needs it, and cannot create it in a full pool.
    pub(super) async fn prepare_trash(&self) -> Result<(), Failure> {
        let create = async || {
            unless(Errno::EXIST, self.client.rados(&["create", "rbd_trash"], TIMEOUT).await).map(drop)
        };
        self.client.trash.get_or_try_init(create).await.map(drop)
    }

    pub(super) async fn create_blank(&self, name: &str, size_mib: u64) -> Result<(), Failure> {
        self.client
            .rbd(&["create", "--size", &format!("{size_mib}M"), &self.client.spec(name)])
            .await
            .map(drop)
    }

    /// Creates a copy-on-write clone of a snapshot.
    pub(super) async fn clone_snapshot(&self, snapshot: &str, name: &str) -> Result<(), Failure> {
        self.client.rbd(&["clone", &self.client.spec(snapshot), &self.client.spec(name)]).await.map(drop)
    }

    /// Creates an independent copy of an image or snapshot. The original is opened read-only.
    pub(super) async fn copy(&self, original: &str, name: &str, report: Report<'_>) -> Result<(), Error> {
        let limit = limit_for(self.size_mib(original).await?);
        let arguments = ["cp", &self.client.spec(original), &self.client.spec(name)];
        self.client.run("rbd", &arguments, limit, report).await?;
        Ok(())
    }

    /// Grows an image to at least `size_mib`, and returns its size. `rbd` refuses to shrink an image.
    pub(super) async fn grow(&self, name: &str, size_mib: u64) -> Result<u64, Error> {
        self.grow_from(name, self.size_mib(name).await?, size_mib).await
    }

    /// Like [`grow`](Self::grow), for an image whose size is known to be `before`.
    pub(super) async fn grow_from(&self, name: &str, before: u64, size_mib: u64) -> Result<u64, Error> {
        if before >= size_mib {
            return Ok(before);
        }
        let arguments =
            ["resize", "--no-progress", "--size", &format!("{size_mib}M"), &self.client.spec(name)];
        match self.client.rbd(&arguments).await {
            Ok(_) => Ok(size_mib),
            // An earlier attempt may have taken effect in the meantime.
            Err(failure) if failure.is(Errno::INVAL) => {
                Some(self.size_mib(name).await?).filter(|now| *now >= size_mib).ok_or_else(|| failure.into())
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Takes a snapshot unless it exists.
    pub(super) async fn snapshot(&self, snapshot: &str, limit: Duration) -> Result<(), Failure> {
        unless(Errno::EXIST, self.new_snapshot(snapshot, limit).await).map(drop)
    }

    /// Takes a snapshot, and fails if it exists.
    pub(super) async fn new_snapshot(&self, snapshot: &str, limit: Duration) -> Result<(), Failure> {
        let arguments = ["snap", "create", "--no-progress", &self.client.spec(snapshot)];
        self.client.run("rbd", &arguments, limit, &|_| {}).await.map(drop)
    }

    /// Returns the names of an image's snapshots. A missing image has none.
    pub(super) async fn snapshots(&self, name: &str) -> Result<Vec<String>, Failure> {
        let text = unless(
            Errno::NOENT,
            self.client.rbd(&["snap", "ls", "--format=json", &self.client.spec(name)]).await,
        )?;
        self.client.parsed("rbd snap ls", output::snapshots(text.as_deref().unwrap_or("[]")))
    }

    /// Returns the byte ranges of an image or snapshot that have changed since the snapshot `since`, or that hold data.
    /// Listing `whole_objects` is quick, because Ceph then reads only the object map.
    pub(super) async fn diff(
        &self,
        name: &str,
        since: Option<&str>,
        whole_objects: bool,
    ) -> Result<Vec<Change>, Error> {
        let (spec, limit) = (self.client.spec(name), limit_for(self.size_mib(name).await?));
        let mut arguments = vec!["diff", "--format=json", &spec];
        arguments.extend(since.into_iter().flat_map(|since| ["--from-snap", since]));
        arguments.extend(whole_objects.then_some("--whole-object"));
        let text = self.client.run("rbd", &arguments, limit, &|_| {}).await?;
        Ok(self.client.parsed("rbd diff", output::changes(&text))?)
    }

    /// Removes a snapshot if it exists. Ceph keeps the data for as long as a clone needs it.
    pub(super) async fn remove_snapshot(&self, snapshot: &str) -> Result<(), Failure> {
        let Some(info) = self.find(snapshot).await? else { return Ok(()) };
        let arguments = ["snap", "rm", &self.client.spec(snapshot)];
        unless(Errno::NOENT, self.client.run("rbd", &arguments, limit_for(info.size_mib()), &|_| {}).await)
            .map(drop)
    }

    /// Gives the complete image `temporary` its final name, and returns the size of the image with that name.
    /// If another attempt was faster, its image stays. `filled` is the outcome of filling `temporary`.
    pub(super) async fn publish(
        &self,
        temporary: &str,
        name: &str,
        filled: Result<u64, Error>,
    ) -> Result<u64, Error> {
        let renamed = async {
            let size_mib = filled?;
            self.client.rbd(&["rename", &self.client.spec(temporary), &self.client.spec(name)]).await?;
            Ok(size_mib)
        };
        let result = match renamed.await {
            Err(error @ Error::PoolUnavailable(_)) => return Err(error),
            Err(error) => self.find(name).await.ok().flatten().map(|info| info.size_mib()).ok_or(error),
            renamed => renamed,
        };
        // Once the name is taken, no other attempt can succeed.
        let prefix = if result.is_ok() { format!("{name}{TEMPORARY}") } else { temporary.to_owned() };
        let (images, name) = (self.clone(), name.to_owned());
        tokio::spawn(async move { images.discard(&name, &prefix).await });
        result
    }

    /// Like [`remove_temporaries`](Self::remove_temporaries), but only logs a failure.
    pub(super) async fn discard(&self, name: &str, prefix: &str) {
        if let Err(error) = self.remove_temporaries(name, prefix).await {
            tracing::warn!(%error, image = name, "cannot remove an unfinished RBD image; it is removed with its disk");
        }
    }

    /// Removes the temporary images for `name` that begin with `prefix`.
    pub(super) async fn remove_temporaries(&self, name: &str, prefix: &str) -> Result<(), Error> {
        for temporary in self.list().await?.iter().filter(|listed| listed.starts_with(prefix)) {
            // An interrupted removal leaves an image that is listed but cannot be opened. An interrupted rename
            // leaves one image with both names.
            let is_published = match self.find(temporary).await? {
                Some(info) => self.find(name).await?.is_some_and(|named| named.id == info.id),
                None => false,
            };
            if !is_published {
                self.remove_with_snapshots(temporary).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn remove_with_snapshots(&self, name: &str) -> Result<(), Failure> {
        if !self.remove(name, &|_| {}).await? {
            unless(
                Errno::NOENT,
                self.client.rbd(&["snap", "purge", "--no-progress", &self.client.spec(name)]).await,
            )?;
            self.remove(name, &|_| {}).await?;
        }
        Ok(())
    }

    /// Removes an image unless it has snapshots, and returns whether it is gone. An image with clones moves to
    /// Ceph's trash.
    pub(super) async fn remove(&self, name: &str, report: Report<'_>) -> Result<bool, Failure> {
        // An interrupted removal has no size any more, but `rbd rm` still finds and finishes it.
        let limit = limit_for(self.find(name).await?.map_or(0, |info| info.size_mib()));
        let deadline = Instant::now() + BUSY_TIMEOUT;
        loop {
            let removed = self.client.run("rbd", &["rm", &self.client.spec(name)], limit, report).await;
            self.client.has_removed.store(true, Ordering::Relaxed);
            match removed {
                Err(failure) if failure.is(Errno::BUSY) && Instant::now() < deadline => {
                    sleep(Duration::from_secs(2)).await;
                }
                Err(failure) if failure.is(Errno::NOTEMPTY) => return Ok(false),
                // `rbd` also reports a missing image when it cannot write to the trash.
                Err(failure) if failure.is(Errno::NOENT) => {
                    return if self.find(name).await?.is_none() { Ok(true) } else { Err(failure) };
                }
                removed => return removed.map(|_| true),
            }
        }
    }

    /// Lists the images that are in the trash because they had clones when they were removed.
    pub(super) async fn trashed_parents(&self) -> Result<Vec<Trashed>, Failure> {
        let arguments = ["trash", "ls", "--all", "--long", "--format=json", &self.client.access.pool];
        self.client.parsed("rbd trash ls", output::trashed_parents(&self.client.rbd(&arguments).await?))
    }

    /// Removes an image from the trash, unless it still has clones.
    pub(super) async fn remove_trashed(&self, image: &Trashed) -> Result<(), Failure> {
        match self
            .client
            .run("rbd", &["trash", "rm", &self.client.spec(&image.id)], limit_for(0), &|_| {})
            .await
        {
            Err(failure) if failure.is(Errno::NOTEMPTY) || failure.is(Errno::NOENT) => Ok(()),
            removed => removed.map(drop),
        }
    }
}
