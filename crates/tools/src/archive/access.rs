//! The command-line options for opening a backup archive, shared by all commands that read one.

use std::path::PathBuf;

use clap::Args;
use zabra_archive::{Archive, Error, Identities, Store, StoreOptions};
use zabra_cli::exit::{Code, Failure};

/// Command-line options for an archive's decryption keys and S3 settings. S3 credentials are read from
/// environment variables instead, so that they do not appear in process listings.
#[derive(Args, Debug, Default)]
pub(crate) struct AccessArguments {
    /// File with a private key, in the format of the `age` encryption tool, for decrypting the archive; may
    /// be repeated
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
    /// URL of an S3-compatible service [default: $AWS_ENDPOINT_URL, or Amazon S3]
    #[arg(long, value_name = "URL")]
    s3_endpoint: Option<String>,
    /// S3 region [default: $AWS_REGION, or us-east-1]
    #[arg(long, value_name = "REGION")]
    s3_region: Option<String>,
    /// Ask the cloud's metadata service for credentials if AWS_ACCESS_KEY_ID is not set
    #[arg(long)]
    s3_instance_credentials: bool,
}

impl AccessArguments {
    /// Reads the private keys.
    pub(crate) fn identities(&self) -> Result<Identities, Failure> {
        let mut identities = Identities::default();
        for file in &self.identity {
            identities.extend(Identities::read(file).map_err(failure)?);
        }
        Ok(identities)
    }

    /// Opens the archive in a directory or at a URL.
    pub(crate) fn open(&self, location: &str) -> Result<Archive, Failure> {
        let options = StoreOptions {
            endpoint: self.s3_endpoint.clone(),
            region: self.s3_region.clone(),
            instance_credentials: self.s3_instance_credentials,
            ..StoreOptions::default()
        };
        let store = Store::open(location, &options.or_env()).map_err(failure)?;
        Archive::open(store, self.identities()?).map_err(failure)
    }
}

/// Converts an archive error into a command failure with the appropriate exit code.
pub(crate) fn failure(error: Error) -> Failure {
    let code = match error {
        Error::Location(_)
        | Error::NotAnArchive { .. }
        | Error::Key(_)
        | Error::KeyNeeded
        | Error::WrongKey => Code::Invocation,
        Error::Proof(_) | Error::Unavailable(_) | Error::Foreign(_) | Error::Superseded { .. } => {
            Code::Unexpected
        }
        _ => Code::Storage,
    };
    Failure::new(code, error.to_string())
}
