//! The certificate files of one HAProxy process.
//!
//! Each certificate is read from the cluster state once, and is stored with its key in `ID.cert`. HAProxy reads the link
//! `RULE.pem`, so a replacement does not change its configuration. Only root can enter the directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use corral_model::{AccountId, Certificate, CertificateId, Resource as _, RuleId, World, ZoneId};
use corral_store::Store;
use tokio::time::{Instant, timeout};
use zabra_system::file::rename;

use super::daemon::Home;
use super::haproxy::{self, CERTIFICATES, PROGRAM};
use super::plan::Service;
use crate::error::{Error, unless_missing};

/// How long the ensemble may take to return certificates.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The delay before a certificate that could not be installed is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The certificates that could not be installed, each with the time and the reason.
#[derive(Debug, Default)]
pub(super) struct Certificates(BTreeMap<CertificateId, (Instant, String)>);

impl Certificates {
    /// Installs the certificates of `services`, and removes all others. If a certificate cannot be installed, its service is
    /// changed to the certificate that it had before, or to none, and is returned with the reason.
    pub(super) async fn install(
        &mut self,
        home: &Home,
        source: (&Store, ZoneId),
        services: &mut [Service],
    ) -> Result<BTreeMap<RuleId, String>, Error> {
        let directory = home.directory.join(CERTIFICATES);
        let mut wanted: BTreeMap<_, _> =
            services.iter().filter_map(|it| Some((it.certificate?, it.account))).collect();
        self.0.retain(|id, _| wanted.contains_key(id));
        if wanted.is_empty() {
            unless_missing(fs::remove_dir_all(&directory)).map_err(Error::file("removing", &directory))?;
            return Ok(BTreeMap::new());
        }
        wanted.retain(|id, _| {
            !file(&directory, *id).exists()
                && self.0.get(id).is_none_or(|(at, _)| at.elapsed() >= RETRY_DELAY)
        });
        if !wanted.is_empty() {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
            created.map_err(Error::file("creating", &directory))?;
            self.fetch(home, source, &wanted).await?;
        }
        let (mut failed, mut used) = (BTreeMap::new(), BTreeSet::new());
        for service in services {
            let Some(id) = service.certificate else { continue };
            let link = haproxy::certificate_file(&home.directory, service.id);
            let linked =
                fs::read_link(&link).ok().and_then(|target| target.file_stem()?.to_str()?.parse().ok());
            if let Some((_, reason)) = self.0.get(&id) {
                service.certificate = linked;
                let effect = if linked.is_some() {
                    "keeps its previous certificate"
                } else {
                    "refuses all connections"
                };
                failed.insert(service.id, format!("it {effect}, because {reason}"));
            } else if linked != Some(id) {
                let next = link.with_extension("next");
                let _ = fs::remove_file(&next);
                let moved = symlink(file(&directory, id), &next).and_then(|()| rename(&next, &link));
                moved.map_err(Error::file("linking", &link))?;
            }
            used.extend(service.certificate.into_iter().flat_map(|id| [file(&directory, id), link.clone()]));
        }
        for entry in fs::read_dir(&directory).map_err(Error::file("listing", &directory))?.flatten() {
            if !used.contains(&entry.path()) {
                fs::remove_file(entry.path()).map_err(Error::file("removing", entry.path()))?;
            }
        }
        Ok(failed)
    }

    /// Stores the `wanted` certificates that HAProxy accepts, so that a bad one cannot keep it from starting.
    async fn fetch(
        &mut self,
        home: &Home,
        (store, zone): (&Store, ZoneId),
        wanted: &BTreeMap<CertificateId, AccountId>,
    ) -> Result<(), Error> {
        let paths: Vec<_> = wanted.keys().map(|&id| Certificate::path(zone, id)).collect();
        let records = timeout(READ_TIMEOUT, store.read(paths)).await.ok().and_then(Result::ok);
        let directory = home.directory.join(CERTIFICATES);
        let mut candidates = Vec::new();
        for (&id, &account) in wanted {
            match opened(store, records.as_ref(), id, account) {
                Ok(pem) => {
                    let name = format!("{CERTIFICATES}/{id}.new");
                    home.write(&name, &pem, None)?;
                    candidates.push((id, home.path(&name)));
                }
                Err(reason) => self.refuse(id, reason),
            }
        }
        let are_all_good = candidates.len() > 1 && check(home, &candidates).await.is_ok();
        for candidate @ (id, new) in &candidates {
            if !are_all_good && let Err(error) = check(home, std::slice::from_ref(candidate)).await {
                if !self.0.contains_key(id) {
                    tracing::warn!(%error, certificate = %id, "HAProxy rejects a certificate");
                }
                self.refuse(*id, format!("HAProxy rejects the certificate {id}; assign another one"));
                continue;
            }
            rename(new, file(&directory, *id)).map_err(Error::file("renaming", new))?;
            self.0.remove(id);
        }
        Ok(())
    }

    fn refuse(&mut self, id: CertificateId, reason: String) {
        self.0.insert(id, (Instant::now(), reason));
    }
}

fn file(directory: &Path, id: CertificateId) -> PathBuf {
    directory.join(format!("{id}.cert"))
}

/// Returns a certificate of `account` with its chain and its key in plain text.
fn opened(
    store: &Store,
    records: Option<&World>,
    id: CertificateId,
    account: AccountId,
) -> Result<String, String> {
    let records = records.ok_or("the gateway's host cannot read the certificate from the cluster state")?;
    let record = records.certificates.get(&id).filter(|record| record.account == account);
    let record = record.ok_or_else(|| format!("the certificate {id} does not exist; assign another one"))?;
    let key = store.sealer().open(Certificate::KEY, &record.key).map_err(|error| error.to_string())?;
    Ok(format!("{}{}{key}", record.leaf, record.chain))
}

async fn check(home: &Home, files: &[(CertificateId, String)]) -> Result<(), Error> {
    let name = format!("{CERTIFICATES}/check.cfg");
    home.write(&name, &haproxy::config_to_check(files.iter().map(|(_, file)| &**file)), None)?;
    home.run(PROGRAM, &["-c", "-f", &home.path(&name)], "").await.map(drop)
}
