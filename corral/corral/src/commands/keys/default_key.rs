//! The SSH key that `corral run` authorizes if no `--key` is given: the user's own.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, lchown};
use std::path::{Path, PathBuf};
use std::process::Command;

use corral_daemon::Failure;

use super::key_pair::read_public_key;
use super::ssh_key::write_pair;
use crate::output::print_notice;

/// The keys that are preferred to other `id_*` files, best first. `ssh` tries them by itself.
const PREFERRED: [&str; 3] = ["id_ed25519", "id_ecdsa", "id_rsa"];

/// The `.ssh` directory of the person who runs the command.
struct SshDirectory {
    path: PathBuf,
    /// The user and group ID of the invoking user, if the command runs under `sudo`.
    owner: Option<(u32, u32)>,
}

impl SshDirectory {
    fn find() -> Option<Self> {
        let sudo_uid = std::env::var("SUDO_UID").ok().and_then(|uid| uid.parse::<u32>().ok());
        let invoking = sudo_uid.filter(|uid| *uid != 0 && rustix::process::geteuid().is_root());
        invoking.and_then(Self::of_user).or_else(|| {
            let home = std::env::home_dir().filter(|home| home.is_absolute())?;
            Some(Self { path: home.join(".ssh"), owner: None })
        })
    }

    /// Asks `getent`, which also knows the users of a directory service.
    fn of_user(uid: u32) -> Option<Self> {
        let output = Command::new("getent").args(["passwd", &uid.to_string()]).output().ok()?;
        let line = String::from_utf8(output.stdout).ok()?;
        let [_, _, _, gid, _, home, ..] = line.split(':').collect::<Vec<_>>()[..] else { return None };
        Some(Self { path: Path::new(home).join(".ssh"), owner: Some((uid, gid.parse().ok()?)) })
    }

    fn public_key(&self) -> Option<PathBuf> {
        let names =
            std::fs::read_dir(&self.path).ok()?.filter_map(|it| it.ok()?.file_name().into_string().ok());
        let keys = names.filter_map(|name| {
            let stem =
                name.strip_suffix(".pub").filter(|it| it.starts_with("id_") && !it.ends_with("-cert"))?;
            let rank = PREFERRED.iter().position(|preferred| *preferred == stem).unwrap_or(PREFERRED.len());
            Some((rank, self.path.join(&name)))
        });
        keys.filter(|(_, file)| file.is_file() && read_public_key(file).is_ok()).min().map(|(_, file)| file)
    }

    /// Generates a key, and returns its public file.
    fn generate(&self) -> Result<PathBuf, Failure> {
        let private = self.path.join(PREFERRED[0]);
        let public = private.with_extension("pub");
        if private.exists() {
            let (private, public) = (private.display(), public.display());
            return Err(Failure::Local(format!(
                "{private} has no usable public key; write it with `ssh-keygen -y -f {private} > {public}`, or pass --key"
            )));
        }
        match DirBuilder::new().mode(0o700).create(&self.path) {
            Ok(()) => self.hand_over(&self.path)?,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(Failure::file("create", &self.path)(error)),
        }
        // Under sudo, the links in the path belong to the user for whom the key is.
        let directory = self.path.canonicalize().map_err(Failure::file("find", &self.path))?;
        write_pair("corral", &directory.join(PREFERRED[0]))?;
        self.hand_over(&private)?;
        self.hand_over(&public)?;
        print_notice(format_args!("you had no SSH key, so Corral generated {}", private.display()));
        Ok(public)
    }

    fn hand_over(&self, file: &Path) -> Result<(), Failure> {
        let Some((uid, gid)) = self.owner else { return Ok(()) };
        lchown(file, Some(uid), Some(gid)).map_err(Failure::file("change the owner of", file))
    }
}

/// Returns the file with the user's public key, if the user has one.
pub(crate) fn public_key() -> Option<PathBuf> {
    SshDirectory::find()?.public_key()
}

/// Like [`public_key`], but generates a key if there is none.
pub(crate) fn find_or_generate() -> Result<PathBuf, Failure> {
    let directory = SshDirectory::find().ok_or_else(|| {
        Failure::Local("cannot find your SSH key without a home directory; pass --key".into())
    })?;
    // Another `corral run` may generate the key at the same time.
    directory
        .public_key()
        .map_or_else(|| directory.generate().or_else(|it| directory.public_key().ok_or(it)), Ok)
}

/// Returns the private key that lies next to the public key file `public`.
pub(crate) fn private_key_of(public: &Path) -> Option<PathBuf> {
    let is_public = public.extension().is_some_and(|it| it == "pub");
    Some(public.with_extension("")).filter(|private| is_public && private.is_file())
}

/// Returns the private half of the key that `corral run` authorizes by default.
pub(crate) fn identity() -> Option<PathBuf> {
    private_key_of(&public_key()?)
}
