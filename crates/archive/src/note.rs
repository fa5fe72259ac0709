//! Signed notes with Ed25519 keys, in the formats of Go's `golang.org/x/mod/sumdb/note`.

use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;
use std::{fmt, io};

use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use zabra_system::file::{sync_existing, with_suffix};
use zabra_types::hex;

use crate::codec::{from_base64, random, to_base64};
use crate::error::{Error, Result};
use crate::local_file::{create_private_file, read_text_file, replace};
use crate::merkle::sha256;

/// The first byte of an encoded key, which identifies the signature algorithm.
const ALGORITHM: u8 = 1;
const PRIVATE_PREFIX: &str = "PRIVATE+KEY+";
const SIGNATURE_PREFIX: &str = "\u{2014} ";
const NAME_LEN_MAX: usize = 255;
const SIGNATURES_MAX: usize = 100;

fn is_valid_name(name: &str) -> bool {
    let is_forbidden = |c: char| c == '+' || c.is_whitespace() || c.is_control();
    (1..=NAME_LEN_MAX).contains(&name.len()) && !name.contains(is_forbidden)
}

/// Splits `NAME+ID+KEY`.
fn split_key(text: &str) -> Option<(&str, &str, [u8; 32])> {
    let (name, rest) = text.split_once('+')?;
    let (id, key) = rest.split_once('+')?;
    let key = from_base64(key)?.strip_prefix(&[ALGORITHM])?.try_into().ok()?;
    is_valid_name(name).then_some((name, id, key))
}

fn encode_key(key: &[u8; 32]) -> String {
    to_base64(&[&[ALGORITHM], &key[..]].concat())
}

/// The public half of a signing key. Its text form is `NAME+ID+KEY`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Verifier {
    name: String,
    key: [u8; 32],
}

impl Verifier {
    /// Returns the key's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn id(&self) -> [u8; 4] {
        let [a, b, c, d, ..] = sha256(&[self.name.as_bytes(), b"\n", &[ALGORITHM], &self.key]);
        [a, b, c, d]
    }
}

impl fmt::Display for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}+{}", self.name, hex(&self.id()), encode_key(&self.key))
    }
}

impl FromStr for Verifier {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        // Never repeat the text in an error, since it may be a private key.
        if text.starts_with(PRIVATE_PREFIX) {
            return Err(Error::Key(
                "this is a private signing key; use the public key in its .pub file".into(),
            ));
        }
        let parsed = split_key(text).map(|(name, id, key)| (Self { name: name.to_owned(), key }, id));
        let valid = parsed.filter(|(verifier, id)| hex(&verifier.id()) == *id);
        let invalid = || Error::Key("the value is not a public signing key of the form NAME+ID+KEY".into());
        valid.map(|(verifier, _)| verifier).ok_or_else(invalid)
    }
}

/// A private key with which a server signs checkpoints.
#[derive(Clone)]
pub struct Signer {
    seed: [u8; 32],
    pair: Arc<Ed25519KeyPair>,
    verifier: Verifier,
}

impl Signer {
    /// Generates a key.
    ///
    /// # Errors
    /// Fails if the name is empty, longer than 255 bytes, or contains spaces or `+`.
    pub fn generate(name: &str) -> Result<Self> {
        let signer = is_valid_name(name).then(|| Self::from_seed(name, random())).flatten();
        signer.ok_or_else(|| {
            Error::Key(format!("{name:?} is not a valid key name; use 1 to 255 bytes without spaces or '+'"))
        })
    }

    fn from_seed(name: &str, seed: [u8; 32]) -> Option<Self> {
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).ok()?;
        let verifier = Verifier { name: name.to_owned(), key: pair.public_key().as_ref().try_into().ok()? };
        Some(Self { seed, pair: Arc::new(pair), verifier })
    }

    /// Reads a key file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or does not hold a signing key.
    pub fn read(path: &Path) -> Result<Self> {
        let failed = |reason: &dyn fmt::Display| {
            Error::Key(format!("cannot read the signing key {}: {reason}", path.display()))
        };
        read_text_file(path).map_err(|error| failed(&error))?.parse().map_err(|error| failed(&error))
    }

    /// Reads a key file, or creates it with a new key called `name`. The public key is kept in `PATH.pub`.
    ///
    /// # Errors
    /// Fails if the file cannot be read or written, or does not hold a signing key.
    pub fn read_or_create(path: &Path, name: &str) -> Result<Self> {
        if path.exists() {
            // Nothing may be signed with a key that a power failure could still take away.
            sync_existing(path).map_err(|error| {
                Error::Key(format!("cannot sync the signing key {}: {error}", path.display()))
            })?;
            return Self::read(path);
        }
        let signer = Self::generate(name)?;
        match signer.save(path) {
            Ok(()) => Ok(signer),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Self::read(path),
            Err(error) => {
                Err(Error::Key(format!("cannot create the signing key {}: {error}", path.display())))
            }
        }
    }

    /// Writes the key to a new file that only its owner can read, and the public key to `PATH.pub`. Fails if the file exists.
    fn save(&self, path: &Path) -> io::Result<()> {
        create_private_file(path, &self.private_text())?;
        replace(&with_suffix(path, ".pub"), &format!("{}\n", self.verifier))
    }

    /// Returns the contents of the private key's file.
    pub fn private_text(&self) -> String {
        let Self { verifier, seed, .. } = self;
        format!("{PRIVATE_PREFIX}{}+{}+{}\n", verifier.name, hex(&verifier.id()), encode_key(seed))
    }

    /// Returns the public key.
    pub fn verifier(&self) -> Verifier {
        self.verifier.clone()
    }

    /// Signs `text`, which must end with a newline, and returns the text followed by its signature.
    pub(crate) fn sign(&self, text: &str) -> String {
        let signature = [&self.verifier.id()[..], self.pair.sign(text.as_bytes()).as_ref()].concat();
        format!("{text}\n{SIGNATURE_PREFIX}{} {}\n", self.verifier.name, to_base64(&signature))
    }
}

impl FromStr for Signer {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parse = || {
            let (name, id, seed) = split_key(text.trim().strip_prefix(PRIVATE_PREFIX)?)?;
            Self::from_seed(name, seed).filter(|signer| hex(&signer.verifier.id()) == id)
        };
        parse().ok_or_else(|| {
            Error::Key(
                "the text is not a private signing key; create one with `zabra archive keygen --signing`"
                    .into(),
            )
        })
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer").field("name", &self.verifier.name).finish_non_exhaustive()
    }
}

/// A parsed note whose signatures have not been checked.
pub(crate) struct Note<'a> {
    /// The signed text, including its final newline.
    pub(crate) text: &'a str,
    signatures: Vec<(&'a str, Vec<u8>)>,
}

impl<'a> Note<'a> {
    pub(crate) fn parse(note: &'a str) -> Option<Self> {
        if note.contains(|c: char| c < ' ' && c != '\n') {
            return None;
        }
        let end = note.rfind("\n\n")?;
        let parse_line = |line: &'a str| {
            let (name, signature) = line.strip_prefix(SIGNATURE_PREFIX)?.split_once(' ')?;
            Some((name, from_base64(signature)?))
        };
        let lines = note[end + 2..].strip_suffix('\n')?.split('\n');
        let signatures: Vec<_> = lines.map(parse_line).collect::<Option<_>>()?;
        (signatures.len() <= SIGNATURES_MAX).then_some(Self { text: &note[..=end], signatures })
    }

    pub(crate) fn is_signed_by(&self, verifier: &Verifier) -> bool {
        let key = UnparsedPublicKey::new(&ED25519, &verifier.key);
        let own = self.signatures.iter().filter(|(name, _)| *name == verifier.name);
        own.filter_map(|(_, signature)| signature.strip_prefix(&verifier.id()))
            .any(|signature| key.verify(self.text.as_bytes(), signature).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn signed_note_fails_verification_with_a_different_key_or_altered_text() {
        let (signer, other) = (Signer::generate("a").unwrap(), Signer::generate("a").unwrap());
        let note = signer.sign("text\n");
        assert!(Note::parse(&note).unwrap().is_signed_by(&signer.verifier()));
        assert!(!Note::parse(&note).unwrap().is_signed_by(&other.verifier()));
        assert!(!Note::parse(&note.replacen("text", "next", 1)).unwrap().is_signed_by(&signer.verifier()));
    }

    #[test]
    fn signing_key_file_is_created_only_once_and_only_its_owner_can_read_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let verifier = Signer::read_or_create(&path, "server-1").unwrap().verifier();
        assert_eq!(Signer::read_or_create(&path, "other").unwrap().verifier(), verifier);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let public = fs::read_to_string(dir.path().join("key.pub")).unwrap();
        assert_eq!(public.trim().parse::<Verifier>().unwrap(), verifier);

        let private = fs::read_to_string(&path).unwrap();
        let error = private.parse::<Verifier>().unwrap_err().to_string();
        assert!(error.contains("private signing key") && !error.contains("server-1"), "{error}");
    }

    #[test]
    fn invalid_key_names_are_rejected() {
        for name in ["", "a b", "a+b", "a\n"] {
            assert!(Signer::generate(name).is_err(), "{name:?}");
        }
    }
}
