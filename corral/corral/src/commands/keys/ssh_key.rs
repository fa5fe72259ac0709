//! `corral ssh-key`: the registered SSH keys, which CloudStack calls key pairs.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use corral_daemon::Failure;
use corral_responses::SshKeyPair;
use ring::rand::{SecureRandom as _, SystemRandom};
use ssh_key::LineEnding;
use ssh_key::private::{Ed25519Keypair, PrivateKey};
use zabra_cli::escape::one_field;
use zabra_cli::output_file::Contents;
use zabra_system::file::with_suffix;

use super::key_pair::read_public_key;
use crate::client::Client;
use crate::input::parse_name;
use crate::output::{create_file, print_summary, say, table};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Registers a public key, for use with `corral run --key NAME`
    #[command(alias = "import")]
    Add {
        /// The key's name
        #[arg(value_parser = parse_key_name)]
        name: String,
        /// The public key file, such as ~/.ssh/id_ed25519.pub
        file: PathBuf,
    },
    /// Generates an Ed25519 key on this machine, and registers its public key
    #[command(alias = "create")]
    Generate {
        /// The key's name
        #[arg(value_parser = parse_key_name)]
        name: String,
        /// The file to create for the private key, which has no passphrase. The public key is written to FILE.pub
        file: PathBuf,
    },
    /// Lists SSH keys
    Ls {
        /// Includes the keys of other accounts
        #[arg(long)]
        all: bool,
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Removes an SSH key. VMs that have the key keep it, until `corral reset-key` replaces it
    Rm {
        /// The key's name or ID
        name: String,
    },
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    match command {
        Command::Add { name, file } => {
            say!("{}", register(client, &name, &read_public_key(&file)?.to_string())?)
        }
        Command::Generate { name, file } => generate(client, &name, &file)?,
        Command::Ls { all, json } => {
            let keys = client.list_owned::<SshKeyPair>(all, &[])?;
            table!(keys, json, |it| { "name" => it.name, "fingerprint" => it.fingerprint, "account" if all => it.owner });
        }
        Command::Rm { name } => {
            client.call("deleteSSHKeyPair", &[("name", &client.find::<SshKeyPair>(&name)?.name)])?;
            say!("{name}  gone");
        }
    }
    Ok(())
}

/// The API takes the keys of a VM as a comma-separated list of names.
fn parse_key_name(name: &str) -> Result<String, &'static str> {
    if name.contains(',') { Err("the name of a key must not contain a comma") } else { parse_name(name) }
}

/// Returns the line that reports the new key.
fn register(client: &Client, name: &str, key: &str) -> Result<String, Failure> {
    let added: SshKeyPair = client.call_for("registerSSHKeyPair", &[("name", name), ("publickey", key)])?;
    Ok(format!("{name}  {}", added.fingerprint))
}

/// Unlike `createSSHKeyPair`, this never sends the private key over the network.
fn generate(client: &Client, name: &str, file: &Path) -> Result<(), Failure> {
    if file == Path::new("-") || file.extension().is_some_and(|it| it == "pub") {
        return Err(Failure::Local(
            "name a new file for the private key; to register an existing public key, use `corral ssh-key add`".into(),
        ));
    }
    // The files come first, so that no key is registered whose private half is lost.
    let pair = write_pair(name, file)?;
    let done = register(client, name, &pair.public);
    // After a lost connection, the key may be registered.
    if matches!(done, Err(Failure::Refused(_) | Failure::Local(_))) {
        pair.remove();
    }
    done.map(|line| print_summary(pair.is_stdout, &line))
}

/// A key that has been generated and written.
pub(super) struct WrittenPair {
    public: String,
    /// The regular files that were created.
    files: Vec<PathBuf>,
    is_stdout: bool,
}

impl WrittenPair {
    fn remove(&self) {
        for file in &self.files {
            let _ = fs::remove_file(file);
        }
    }
}

/// Generates a key into the new files `file` and `file.pub`. A pipe or device gets no `.pub` file beside it.
pub(super) fn write_pair(comment: &str, file: &Path) -> Result<WrittenPair, Failure> {
    let mut seed = [0; 32];
    SystemRandom::new().fill(&mut seed).map_err(|_| Failure::Local("cannot generate a random key".into()))?;
    let mut key = PrivateKey::from(Ed25519Keypair::from_seed(&seed));
    key.set_comment(one_field(comment));
    let unencodable = |error| Failure::Local(format!("cannot encode the key: {error}"));
    let public = key.public_key().to_openssh().map_err(unencodable)?;
    let private = key.to_openssh(LineEnding::LF).map_err(unencodable)?;
    let (public_file, public_line) = (with_suffix(file, ".pub"), format!("{public}\n"));
    let out = create_file(file, Contents::Secret)?;
    let public_out = out.target().map(|_| create_file(&public_file, Contents::Plain(0o644))).transpose()?;
    let mut pair = WrittenPair { public, files: Vec::new(), is_stdout: out.is_stdout() };
    for (out, path, text) in [(Some(out), file, &*private), (public_out, &*public_file, &public_line)] {
        let Some(out) = out else { continue };
        let created = out.target().map(Path::to_owned);
        out.finish(text.as_bytes()).inspect_err(|_| pair.remove()).map_err(Failure::file("write", path))?;
        pair.files.extend(created);
    }
    Ok(pair)
}
