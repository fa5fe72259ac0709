//! Lists any number of objects. The timeout applies to each step of a listing, not to the whole.

use futures_util::TryStreamExt;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ObjectMeta, Result};

use super::{BYTES_PER_TIMEOUT, Client};

impl Client {
    /// Lists the objects below `prefix` whose path is greater than `offset`.
    pub(super) async fn list(&self, prefix: &Path, offset: Option<Path>) -> Result<Vec<ObjectMeta>> {
        let mut found = Vec::new();
        let Some(bucket) = &self.backend.bucket else {
            let mut entries = match &offset {
                Some(offset) => self.backend.objects.list_with_offset(Some(prefix), offset),
                None => self.backend.objects.list(Some(prefix)),
            };
            while let Some(entry) = self.attempt(self.timeout.saturating_mul(2), entries.try_next()).await? {
                found.push(entry);
            }
            return Ok(found);
        };
        let prefix = format!("{prefix}/");
        let mut options = PaginatedListOptions { offset: offset.map(String::from), ..Default::default() };
        loop {
            let page = self
                .request(BYTES_PER_TIMEOUT, || bucket.list_paginated(Some(&prefix), options.clone()))
                .await?;
            found.extend(page.result.objects);
            match page.page_token.filter(|token| !token.is_empty()) {
                Some(token) if options.page_token.as_ref() == Some(&token) => {
                    let source = "the store returned the same page of a listing twice".into();
                    return Err(object_store::Error::Generic { store: "store", source });
                }
                Some(token) => options.page_token = Some(token),
                None => return Ok(found),
            }
        }
    }
}
