//! Background fetches of template images.

use std::collections::BTreeSet;

use corral_model::TemplateId;
use tokio::task::JoinSet;

use crate::error::Error;

/// The result of fetching a template's image.
pub(crate) type Fetched = (TemplateId, Result<(), Error>);

/// The image fetches in progress. Each image is fetched once, however many VMs wait for it. Dropping this
/// cancels the fetches.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    tasks: JoinSet<Fetched>,
    templates: BTreeSet<TemplateId>,
}

impl Fetches {
    /// Spawns `fetch` for a template's image, unless a fetch of that image is already in progress.
    pub(crate) fn begin(
        &mut self,
        template: TemplateId,
        fetch: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) {
        if self.templates.insert(template) {
            self.tasks.spawn(async move { (template, fetch.await) });
        }
    }

    /// Waits for the next fetch to succeed or fail. Never completes if none is in progress.
    pub(crate) async fn next(&mut self) -> Fetched {
        match self.tasks.join_next().await {
            Some(Ok(fetched)) => {
                self.templates.remove(&fetched.0);
                fetched
            }
            Some(Err(error)) => std::panic::resume_unwind(error.into_panic()),
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stalled_template_download_does_not_block_other_downloads() {
        let [slow, quick] = [1, 2].map(|number| TemplateId::from_bytes([number; 16]));
        let mut fetches = Fetches::default();
        fetches.begin(slow, std::future::pending());
        fetches.begin(slow, async { Err(Error::Image("the duplicate fetch must not run".into())) });
        for _ in 0..2 {
            fetches.begin(quick, async { Ok(()) });
            let (template, fetched) = fetches.next().await;
            assert_eq!(template, quick);
            fetched.unwrap();
        }
    }
}
