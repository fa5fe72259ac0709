//! The `--key` option of `corral run`, and `corral reset-key`.

use std::path::Path;

use corral_api::PublicKey;

use crate::client::Client;
use crate::failure::Failure;
use crate::lookup;

/// Converts the `--key` argument, which is a public key file or a key pair name, to the name of a registered
/// SSH key pair. Registers the file's public key if it is not registered yet.
pub(crate) fn name(client: &Client, key: &str) -> Result<String, Failure> {
    let file = Path::new(key);
    if !file.is_file() {
        return Ok(key.to_owned());
    }
    let bytes = std::fs::read(file).map_err(Failure::file("read", file))?;
    // Parse the key locally, so that a private key passed by mistake is never sent to the server.
    let key: PublicKey = String::from_utf8_lossy(&bytes)
        .parse()
        .map_err(|error| Failure::Refused(format!("{} is {error}", file.display())))?;
    let (known, fingerprint) =
        (lookup::all(client, "listSSHKeyPairs", "sshkeypair", &[])?, key.fingerprint());
    let same = known.iter().find(|pair| pair["fingerprint"] == fingerprint);
    if let Some(name) = same.and_then(|pair| pair["name"].as_str()) {
        return Ok(name.to_owned());
    }
    // Replace commas, because the API takes key pair names as a comma-separated list.
    let stem = file.file_stem().unwrap_or_default().to_string_lossy().trim().replace(',', "-");
    let (mut name, mut number) = (stem.clone(), 1);
    while known.iter().any(|pair| pair["name"] == name) {
        number += 1;
        name = format!("{stem}-{number}");
    }
    client.call("registerSSHKeyPair", &[("name", &name), ("publickey", &key.to_string())])?;
    Ok(name)
}

/// Replaces the SSH keys of a stopped VM.
pub(crate) fn reset(client: &Client, machine: &str, keys: &[String]) -> Result<(), Failure> {
    let id = lookup::find_machine(client, machine)?;
    let names = keys.iter().map(|key| name(client, key)).collect::<Result<Vec<_>, _>>()?.join(",");
    client.wait("resetSSHKeyForVirtualMachine", &[("id", &id), ("keypairs", &names)])?;
    say!("{machine}  {names}");
    Ok(())
}
