//! Reloads the super user's digest from the configuration file.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::info;
use zabra_auth::Providers;
use zabra_config::properties::Properties;
use zabra_config::{Config, Source};

use crate::options;

const KEY: &str = "DigestAuthenticationProvider.superDigest";

/// Minimum interval between reads of the file.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Tracks `superDigest` in `zoo.cfg`. The file is read only when a client authenticates. If it cannot be
/// read, the current digest stays in effect.
pub(crate) struct SuperDigest {
    file: Option<PathBuf>,
    /// The super user digest that was given by a flag at startup. It is used whenever the configuration file
    /// does not set one.
    fallback: Option<String>,
    known: Mutex<CachedDigest>,
}

struct CachedDigest {
    in_file: Option<String>,
    providers: Arc<Providers>,
    last_checked: Instant,
}

impl fmt::Debug for SuperDigest {
    /// Formats the value without the super user's digest, so that the digest cannot leak into logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SuperDigest").field("file", &self.file).finish_non_exhaustive()
    }
}

impl SuperDigest {
    pub(crate) fn new(config: &Config) -> Self {
        let file = match &config.source {
            Source::File { path, .. } => std::path::absolute(path).ok(),
            Source::Embedded | Source::Arguments => None,
        };
        let in_file = config.source.text().and_then(|text| value(&Properties::read(text.as_bytes()).ok()?));
        let otherwise = config.access.digest.super_digest.as_ref().filter(|_| in_file.is_none());
        let known = CachedDigest {
            in_file,
            providers: Arc::new(options::providers(config)),
            last_checked: Instant::now(),
        };
        Self { file, fallback: otherwise.map(|digest| digest.expose().to_owned()), known: Mutex::new(known) }
    }

    /// Returns the providers for verifying the next auth packet, reloading the digest if it has changed.
    pub(crate) fn providers(&self) -> Arc<Providers> {
        let mut known = self.known.lock();
        if known.last_checked.elapsed() >= RELOAD_INTERVAL {
            known.last_checked = Instant::now();
            if let Some(in_file) = self.file.as_deref().and_then(read).as_ref().map(value)
                && in_file != known.in_file
            {
                info!("{KEY} has changed in the configuration file; new logins use the new value");
                Arc::make_mut(&mut known.providers)
                    .set_super_digest(in_file.clone().or_else(|| self.fallback.clone()));
                known.in_file = in_file;
            }
        }
        Arc::clone(&known.providers)
    }
}

/// Reads the configuration file. Returns `None` for a pipe, which cannot be read twice, and for an empty
/// file, which is probably being rewritten.
fn read(file: &Path) -> Option<Properties> {
    let bytes = file.is_file().then(|| fs::read(file))?.ok().filter(|bytes| !bytes.is_empty())?;
    Properties::read(&bytes).ok()
}

fn value(properties: &Properties) -> Option<String> {
    properties.get(KEY).map(|entry| entry.value.clone())
}
