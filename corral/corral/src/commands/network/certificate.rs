//! `corral cert`: the certificates with which load balancers terminate TLS.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use corral_daemon::Failure;
use corral_model::counted;
use corral_responses::{LoadBalancer, SslCert};
use zabra_cli::escape::one_field;

use crate::client::{Client, Named as _};
use crate::input::{ask_password, parse_name, read_secret_with};
use crate::output::{plain_time, print_notice, say, table};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Uploads a certificate and its private key
    Add(Upload),
    /// Lists certificates
    Ls {
        /// Includes the certificates of other accounts
        #[arg(long)]
        all: bool,
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Replaces a certificate in all its load balancers, without interrupting them
    Replace(Upload),
    /// Deletes a certificate that no load balancer uses
    Rm {
        /// The certificate's name or ID
        name: String,
    },
}

#[derive(Debug, Args)]
#[command(mut_arg("cert", |argument| argument.required(true)))]
pub(crate) struct Upload {
    /// The certificate's name
    #[arg(value_parser = parse_name)]
    name: String,
    #[command(flatten)]
    files: Files,
}

/// The PEM files of a certificate.
#[derive(Debug, Args)]
pub(super) struct Files {
    /// The server's certificate in PEM, with or without its chain
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// The private key in PEM (default: the key in the --cert file)
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// The certificates of the issuers in PEM, if the --cert file lacks them
    #[arg(long, value_name = "FILE", requires = "cert")]
    chain: Option<PathBuf>,
    /// The file with the password of an encrypted key, or - for standard input (default: ask)
    #[arg(long, value_name = "FILE", requires = "cert")]
    password_file: Option<PathBuf>,
}

impl Files {
    pub(super) const fn are_given(&self) -> bool {
        self.cert.is_some()
    }

    /// Uploads the files as a new certificate, unless the caller has one with that name.
    pub(super) fn add(&self, client: &Client, name: &str) -> Result<SslCert, Failure> {
        if client.list::<SslCert>(&[])?.iter().any(|known| known.name == name) {
            return Err(Failure::Refused(format!(
                "a certificate named {name} already exists; replace it with `corral cert replace`, or delete it with `corral cert rm`"
            )));
        }
        self.upload(client, name)
    }

    fn upload(&self, client: &Client, name: &str) -> Result<SslCert, Failure> {
        let read = |file: &Option<PathBuf>| file.as_deref().map(read_pem).transpose();
        let certificate = read(&self.cert)?.unwrap_or_default();
        let key = read(&self.key)?.unwrap_or_else(|| certificate.clone());
        if self.key.is_none() && !key.contains("PRIVATE KEY") {
            return Err(Failure::Refused(
                "the --cert file has no private key; pass the key's file as --key".into(),
            ));
        }
        let password = key.contains("ENCRYPTED").then(|| {
            ask_password(self.password_file.as_deref(), "--password-file", &["Password of the private key"])
        });
        let (chain, password) = (read(&self.chain)?, password.transpose()?);
        let mut parameters = vec![("name", name), ("certificate", &*certificate), ("privatekey", &*key)];
        parameters.extend(chain.as_deref().map(|chain| ("certchain", chain)));
        parameters.extend(password.as_deref().map(|password| ("password", password)));
        client.call_for("uploadSslCert", &parameters)
    }
}

fn read_pem(file: &Path) -> Result<String, Failure> {
    // The error would otherwise print a key that was passed in place of its file.
    if file.to_string_lossy().contains("-----BEGIN") {
        return Err(Failure::Refused(
            "--cert, --key and --chain take the name of a file, not its content".into(),
        ));
    }
    read_secret_with(file, conversion)
}

/// Recognizes a binary format by the first element of its outer ASN.1 sequence, and says how to convert it.
fn conversion(bytes: &[u8]) -> Option<&'static str> {
    const KEY: &str =
        "is a private key in DER; convert it to PEM with `openssl pkey -inform der -in FILE -out key.pem`";
    Some(match sequence_content(bytes)? {
        [2, 1, 3, ..] => "is in PKCS#12; convert it to PEM with `openssl pkcs12 -in FILE -out site.pem`",
        [2, ..] => KEY,
        [6, ..] => {
            "is in PKCS#7; convert it to PEM with `openssl pkcs7 -inform der -print_certs -in FILE -out site.pem`"
        }
        // An encrypted key begins with the identifier of its algorithm.
        first if sequence_content(first)?.starts_with(&[6]) => KEY,
        _ => {
            "is a certificate in DER; convert it to PEM with `openssl x509 -inform der -in FILE -out site.pem`"
        }
    })
}

/// Skips the tag and the length of an ASN.1 sequence.
fn sequence_content(bytes: &[u8]) -> Option<&[u8]> {
    let [0x30, length, rest @ ..] = bytes else { return None };
    rest.get(usize::from(length.saturating_sub(0x80))..)
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    match command {
        Command::Add(Upload { name, files }) => say!("{name}  {}", summary(&files.add(client, &name)?)),
        Command::Ls { all, json } => {
            let certificates = client.list_owned::<SslCert>(all, &[])?;
            table!(certificates, json, |it| {
                "name" => it.name, "hosts" => hosts(it), "expires" => it.corralexpires, "state" => it.corralstate,
                "balancers" => it.loadbalancerrulelist.len(), "account" if all => it.owner,
            });
        }
        Command::Replace(Upload { name, files }) => replace(client, &name, &files)?,
        Command::Rm { name } => {
            client.call("deleteSslCert", &[("id", &client.find_id::<SslCert>(&name)?)])?;
            say!("{name}  gone");
        }
    }
    Ok(())
}

/// Describes a certificate, such as `example.com, expires 2027-01-31 12:00:00 UTC`.
pub(super) fn summary(certificate: &SslCert) -> String {
    let verb = if certificate.corralstate == "expired" { "expired" } else { "expires" };
    format!("{}, {verb} {}", hosts(certificate), plain_time(&certificate.corralexpires))
}

/// Names a certificate's first host, and counts the others.
fn hosts(certificate: &SslCert) -> String {
    match &certificate.corralhosts[..] {
        [] => "no host".into(),
        [only] => one_field(only),
        [first, others @ ..] => format!("{} and {} more", one_field(first), others.len()),
    }
}

/// Gives a load balancer a certificate, in place of the one that it may have.
pub(super) fn assign(client: &Client, balancer: &str, certificate: &str) -> Result<(), Failure> {
    client.wait(
        "assignCertToLoadBalancer",
        &[("lbruleid", balancer), ("certid", certificate), ("forced", "true")],
    )
}

fn replace(client: &Client, name: &str, files: &Files) -> Result<(), Failure> {
    // An interrupted replacement leaves two certificates with one name. Running it again replaces both.
    let mut old = client.list::<SslCert>(&[])?;
    old.retain(|known| known.is(name));
    let Some(first) = old.first() else { return client.find::<SslCert>(name).map(drop) };
    let (new, mut count) = (files.upload(client, &first.name)?, 0);
    for certificate in &old {
        for balancer in &certificate.loadbalancerrulelist {
            assign(client, balancer, &new.id).inspect_err(|_| {
                print_notice(format_args!(
                    "{name} is not replaced everywhere yet; run this command again to finish"
                ));
            })?;
            count += 1;
        }
        client.call("deleteSslCert", &[("id", &certificate.id)])?;
    }
    say!("{name}  {}; replaced in {}", summary(&new), counted(count, "load balancer"));
    Ok(())
}

/// Prints the state of a load balancer's certificate, and what to do about it.
pub(super) fn explain_of(client: &Client, balancer: &LoadBalancer) -> Result<(), Failure> {
    if balancer.corraltls.is_none() {
        return Ok(());
    }
    let Some(certificate) = client.first::<SslCert>(&[("lbruleid", &balancer.id)])? else {
        say!("  corral lb cert {} CERTIFICATE", one_field(&balancer.name));
        return Ok(());
    };
    let name = one_field(&certificate.name);
    say!("  Certificate {name}: {}.", summary(&certificate));
    if certificate.corralstate != "valid" {
        say!("  corral cert replace {name} --cert FILE --key FILE");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_file_is_refused_with_the_command_that_converts_it() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("site");
        for (start, advice) in [
            (&b"\x30\x82\x09\xcf\x02\x01\x03"[..], "openssl pkcs12"),
            (b"\x30\x80\x06\x09", "openssl pkcs7"),
            (b"\x30\x82\x03\x05\x30\x82\x01\xed\xa0", "openssl x509"),
            (b"\x30\x2e\x02\x01\x00", "openssl pkey"),
            (b"\x30\x81\xec\x30\x57\x06", "openssl pkey"),
            (b"\x30\xff", "UTF-8"),
        ] {
            std::fs::write(&file, start).unwrap();
            let Err(Failure::Local(error)) = read_pem(&file) else { panic!("{start:?} was not refused") };
            assert!(error.contains(advice), "{error}");
        }
    }
}
