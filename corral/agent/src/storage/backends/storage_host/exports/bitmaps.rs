//! The dirty bitmaps in which `qemu-storage-daemon` records the changes to a disk. QEMU stores them in the disk's file
//! when it closes the file, and treats them as inconsistent after a crash.

use std::path::Path;

use corral_model::DiskId;
use serde::Deserialize;
use serde_json::json;

use super::{Daemon, Exports};
use crate::error::Error;

#[derive(Debug, Deserialize)]
struct Bitmap {
    #[serde(default)]
    name: String,
    /// The number of bytes that have changed.
    count: u64,
    recording: bool,
    busy: bool,
    #[serde(default)]
    inconsistent: bool,
}

impl Exports {
    /// Returns the number of bytes that a bitmap of an open disk marks as changed, or `None` if the bitmap is missing or
    /// may have missed writes.
    pub(crate) async fn changed_bytes(
        &self,
        disk: DiskId,
        file: &Path,
        name: String,
    ) -> Result<Option<u64>, Error> {
        let file = file.to_owned();
        self.with_daemon(move |daemon| {
            Box::pin(async move {
                let node = daemon.open_node(disk.as_bytes(), &file, true).await?;
                let bitmap = daemon.bitmaps(&node).await?.into_iter().find(|bitmap| bitmap.name == name);
                Ok(bitmap.filter(|it| it.recording && !it.busy && !it.inconsistent).map(|it| it.count))
            })
        })
        .await
    }

    /// Removes the bitmaps of a disk whose names `is_unwanted` selects.
    pub(crate) async fn remove_bitmaps(
        &self,
        disk: DiskId,
        file: &Path,
        is_unwanted: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<(), Error> {
        let file = file.to_owned();
        self.with_daemon(move |daemon| {
            Box::pin(async move {
                let was_open = daemon.node(disk.as_bytes()).await?.1;
                let node = daemon.open_node(disk.as_bytes(), &file, true).await?;
                let remove = async {
                    for Bitmap { name, .. } in daemon.bitmaps(&node).await? {
                        if is_unwanted(&name) {
                            daemon
                                .run("block-dirty-bitmap-remove", json!({ "node": node, "name": name }))
                                .await?;
                        }
                    }
                    Ok(())
                };
                let removed = remove.await;
                if !was_open {
                    daemon.delete_node(&node).await?;
                }
                removed
            })
        })
        .await
    }
}

impl Daemon {
    async fn bitmaps(&mut self, node: &str) -> Result<Vec<Bitmap>, Error> {
        let nodes = self.run("query-named-block-nodes", json!({ "flat": true })).await?;
        let node = nodes.as_array().into_iter().flatten().find(|listed| listed["node-name"] == node);
        let bitmaps = node.and_then(|node| node["dirty-bitmaps"].as_array()).into_iter().flatten();
        Ok(bitmaps.filter_map(|bitmap| Bitmap::deserialize(bitmap).ok()).collect())
    }
}
