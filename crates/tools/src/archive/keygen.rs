//! `zabra archive keygen`: generates encryption and signing keys.

use std::path::Path;
use std::{fs, io};

use serde_json::json;
use zabra_archive::{Signer, create_private_file, generate_identity};
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::{print, print_stderr};
use zabra_system::file::with_suffix;

use super::arguments::KeygenArguments;
use super::failure;

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    let path = path.display();
    if error.kind() == io::ErrorKind::AlreadyExists {
        return Failure::new(
            Code::Invocation,
            format!(
                "cannot write the new key: {path} exists and may contain another key; choose a different file name"
            ),
        );
    }
    Failure::new(Code::Unexpected, format!("cannot write {path}: {error}"))
}

pub(super) fn run(arguments: &KeygenArguments) -> Result<(), Failure> {
    let (file, public_file) = (&arguments.file, with_suffix(&arguments.file, ".pub"));
    let (public, advice) = if let Some(name) = &arguments.signing {
        let signer = Signer::generate(name).map_err(failure)?;
        signer.save(file).map_err(|error| unwritable(file, &error))?;
        (
            signer.verifier().to_string(),
            "Set archive.signingKeyFile to that file, and use the public key to verify the archive.",
        )
    } else {
        let (private, public) = generate_identity();
        create_private_file(file, &private).map_err(|error| unwritable(file, &error))?;
        fs::write(&public_file, format!("{public}\n")).map_err(|error| unwritable(&public_file, &error))?;
        let advice = "Store the private key safely, and not on the servers. You cannot restore the archive without it. Set archive.recipients to the public key.";
        (public.to_string(), advice)
    };
    if arguments.json {
        return print(&json!({ "file": file.display().to_string(), "public_key": public }).to_string());
    }
    print_stderr(&format!("Wrote the private key to {}. {advice}", file.display()));
    print(&public)
}
