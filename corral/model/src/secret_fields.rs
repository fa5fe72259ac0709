//! The fields of records that hold secrets.

use serde_json::Value;

use crate::alert::Webhook;
use crate::backup::BackupRepository;
use crate::catalog::Template;
use crate::ceph::{CephAccess, CephKey};
use crate::certificate::Certificate;
use crate::disk::Upload;
use crate::identity::{Session, User};
use crate::job::{Job, Receipt};
use crate::pool::Pool;
use crate::power::Bmc;
use crate::secret::{Purpose, Secret};
use crate::settings;
use crate::snapshot::{DownloadToken, Extract};
use crate::vm::Vm;
use crate::world::World;

/// The JSON pointer to the user data in the stored result of a command.
const RESULT_USER_DATA: &str = "/virtualmachine/userdata";

impl Purpose {
    /// The key with which a user signs requests.
    pub const SECRET_KEY: Self = Self::new("secret key");
    /// A VM's user data, in base64.
    pub const USER_DATA: Self = Self::new("user data");
    /// The URL of a disk image.
    pub const IMAGE_URL: Self = Self::new("image URL");
    /// The key of a Ceph user.
    pub const CEPH_KEY: Self = Self::new("Ceph key");
    /// The random part of a download URL.
    pub const DOWNLOAD_TOKEN: Self = Self::new("download token");
    /// The private SSH host key of a VM.
    pub const HOST_KEY: Self = Self::new("SSH host key");
    /// The hash of a VM's login password.
    pub const LOGIN_HASH: Self = Self::new("hash of the login password");
    /// A generated login password, which is kept only for the result of its job.
    pub const LOGIN_PASSWORD: Self = Self::new("login password");
    /// The first answer to a request that has a request ID.
    pub const REPEATABLE_ANSWER: Self = Self::new("repeatable answer");

    /// Returns the purposes of all stored secrets. A secret with another purpose is lost when the cloud's key changes.
    pub fn all() -> impl Iterator<Item = Self> {
        let fixed = [
            Self::USER_DATA,
            Self::HOST_KEY,
            Self::LOGIN_HASH,
            Self::LOGIN_PASSWORD,
            Self::SECRET_KEY,
            Self::IMAGE_URL,
            Self::CEPH_KEY,
            Self::DOWNLOAD_TOKEN,
            Self::REPEATABLE_ANSWER,
            BackupRepository::PURPOSE,
            Bmc::PASSWORD,
            Certificate::KEY,
            Webhook::KEY,
            Webhook::URL,
        ];
        fixed.into_iter().chain(settings::ALL.iter().filter(|it| it.is_secret).map(|it| Self::new(it.name)))
    }
}

/// A record that can hold one secret.
pub trait HasSecret: Clone {
    /// The purpose for which the secret is sealed.
    const PURPOSE: Purpose;

    /// Returns the secret as it is stored, if the record has one.
    fn stored_secret(&self) -> Option<&str>;

    /// Replaces the secret of a record that has one.
    fn replace_secret(&mut self, secret: Secret);

    /// Returns whether the record holds a secret in plain text.
    fn has_plain_secret(&self) -> bool {
        self.stored_secret().is_some_and(|stored| !Secret::is_sealed_text(stored))
    }
}

impl HasSecret for User {
    const PURPOSE: Purpose = Purpose::SECRET_KEY;

    fn stored_secret(&self) -> Option<&str> {
        let saved = self.suspended.as_ref().and_then(|it| it.saved.keys.as_ref());
        Some(self.keys.as_ref().or(saved)?.secret_key.as_stored())
    }

    fn replace_secret(&mut self, secret: Secret) {
        let saved = self.suspended.as_mut().and_then(|it| it.saved.keys.as_mut());
        if let Some(keys) = self.keys.as_mut().or(saved) {
            keys.secret_key = secret;
        }
    }
}

impl HasSecret for BackupRepository {
    const PURPOSE: Purpose = Purpose::new("backup repository credentials");

    fn stored_secret(&self) -> Option<&str> {
        Some(self.credentials.as_stored())
    }

    fn replace_secret(&mut self, secret: Secret) {
        self.credentials = secret;
    }
}

impl HasSecret for Vm {
    const PURPOSE: Purpose = Purpose::USER_DATA;

    fn stored_secret(&self) -> Option<&str> {
        self.seed.user_data.as_ref().map(Secret::as_stored)
    }

    fn replace_secret(&mut self, secret: Secret) {
        self.seed.user_data = Some(secret);
    }
}

impl HasSecret for Job {
    const PURPOSE: Purpose = Purpose::USER_DATA;

    fn stored_secret(&self) -> Option<&str> {
        self.outcome.as_ref()?.remains.as_ref()?.vm.stored_secret()
    }

    fn replace_secret(&mut self, secret: Secret) {
        if let Some(remains) = self.outcome.as_mut().and_then(|outcome| outcome.remains.as_mut()) {
            remains.vm.replace_secret(secret);
        }
    }
}

impl HasSecret for Receipt {
    const PURPOSE: Purpose = Purpose::USER_DATA;

    fn stored_secret(&self) -> Option<&str> {
        // `Value::pointer` allocates, and this runs for every receipt.
        self.result.get("virtualmachine")?.get("userdata")?.as_str()
    }

    fn replace_secret(&mut self, secret: Secret) {
        if let Some(field) = self.result.pointer_mut(RESULT_USER_DATA) {
            *field = Value::from(secret.as_stored());
        }
    }
}

/// An HTTP URL is secret as a whole, because its path or query can grant access as well as its password. The path of a
/// local file is not secret.
fn secret_url(url: &Secret) -> Option<&str> {
    Some(url.as_stored()).filter(|url| !url.is_empty() && !url.starts_with("file:"))
}

impl HasSecret for Template {
    const PURPOSE: Purpose = Purpose::IMAGE_URL;

    fn stored_secret(&self) -> Option<&str> {
        secret_url(&self.url)
    }

    fn replace_secret(&mut self, secret: Secret) {
        self.url = secret;
    }
}

impl HasSecret for Upload {
    const PURPOSE: Purpose = Purpose::IMAGE_URL;

    fn stored_secret(&self) -> Option<&str> {
        secret_url(&self.url)
    }

    fn replace_secret(&mut self, secret: Secret) {
        self.url = secret;
    }
}

impl HasSecret for CephAccess {
    const PURPOSE: Purpose = Purpose::CEPH_KEY;

    fn stored_secret(&self) -> Option<&str> {
        Some(self.key.expose())
    }

    fn replace_secret(&mut self, secret: Secret) {
        self.key = CephKey::new(secret.as_stored().into());
    }
}

impl HasSecret for Pool {
    const PURPOSE: Purpose = Purpose::CEPH_KEY;

    fn stored_secret(&self) -> Option<&str> {
        self.ceph.as_ref()?.stored_secret()
    }

    fn replace_secret(&mut self, secret: Secret) {
        if let Some(access) = &mut self.ceph {
            access.replace_secret(secret);
        }
    }
}

impl HasSecret for DownloadToken {
    const PURPOSE: Purpose = Purpose::DOWNLOAD_TOKEN;

    fn stored_secret(&self) -> Option<&str> {
        Some(self.expose())
    }

    fn replace_secret(&mut self, secret: Secret) {
        *self = Self::new(secret.as_stored().into());
    }
}

impl HasSecret for Extract {
    const PURPOSE: Purpose = Purpose::DOWNLOAD_TOKEN;

    fn stored_secret(&self) -> Option<&str> {
        self.token.stored_secret()
    }

    fn replace_secret(&mut self, secret: Secret) {
        self.token.replace_secret(secret);
    }
}

impl World {
    /// Returns whether a record still holds a secret or a login session in plain text. Uploads and downloads are not
    /// checked, because format 2 did not have them.
    pub fn has_plain_secrets(&self) -> bool {
        self.users
            .values()
            .any(|user| user.has_plain_secret() || !user.sessions.iter().all(Session::is_hashed))
            || self.templates.values().any(|template| template.has_plain_secret())
            || self.pools.specs().any(|(_, pool)| pool.has_plain_secret())
            || self.vms.specs().any(|(_, vm)| vm.has_plain_secret())
            || self.jobs.values().any(|job| job.has_plain_secret())
            || self.receipts.values().any(|receipt| receipt.has_plain_secret())
    }
}
