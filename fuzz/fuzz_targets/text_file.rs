#![no_main]
#![expect(dead_code)]

// These modules are private, or belong to a package without a library, so they are compiled here.
#[path = "../../corral/corral/src/commands/backup/credentials.rs"]
mod credentials;
#[path = "../../corral/corral/src/input.rs"]
mod input;
#[path = "../../crates/tls/src/store/password_file.rs"]
mod password_file;

// They need only `Failure` from `corral-daemon`, which would add the whole server to the build.
extern crate self as corral_daemon;

mod failure {
    use std::io;
    use std::path::PathBuf;

    #[derive(Debug)]
    pub(crate) enum Failure {
        Refused(String),
        Local(String),
    }

    impl Failure {
        pub(crate) fn file(_doing: &str, _path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
            |error| panic!("a file in memory is readable: {error}")
        }
    }
}

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use corral_api::PublicKey;
use failure::Failure;
use rustix::fs::{MemfdFlags, memfd_create};
use zabra_cli::stdio::Lines;
use zabra_fuzz::round_trip;
use zabra_types::text::TextFile;

fn with_file<T>(bytes: &[u8], read: impl FnOnce(&Path) -> T) -> T {
    let mut file = File::from(memfd_create("input", MemfdFlags::CLOEXEC).expect("a file can be created"));
    file.write_all(bytes).expect("the file can be written");
    read(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd())))
}

/// Returns the text as each reader sees it.
fn read(bytes: &[u8]) -> (Option<String>, Option<String>, Option<String>, Option<Vec<String>>) {
    (
        TextFile::new(bytes).ok().map(|file| file.text().to_owned()),
        with_file(bytes, input::read_text).ok(),
        password_file::candidates(bytes).ok().and_then(|mut candidates| candidates.pop()),
        Lines::new(bytes).map(|line| Some(line.ok()?.text)).collect(),
    )
}

fn encodings(text: &str) {
    let marked = format!("\u{feff}{text}");
    let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(unit));
    let plain = read(text.as_bytes());
    assert_eq!(plain.0.as_deref(), Some(text));
    for bytes in [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), marked.clone().into_bytes()] {
        assert_eq!(read(&bytes), plain, "{bytes:?}");
    }
}

fn keys(bytes: &[u8]) {
    if let Ok(keys) = with_file(bytes, |file| credentials::read_keys(Some(file))) {
        assert!([keys.access, keys.secret].iter().all(|key| !key.is_empty() && !key.contains(['\n', '\0'])));
    }
    let text = String::from_utf8_lossy(bytes);
    assert!(round_trip::<PublicKey>(&text).is_none_or(|key| !key.to_string().contains(char::is_control)));
    let _ = text.parse::<zabra_archive::Recipient>();
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let (zabra, corral, ..) = read(bytes);
    assert!(zabra.iter().chain(&corral).all(|text| !text.contains('\0')));
    if let Ok(text) = str::from_utf8(bytes)
        && !text.is_empty()
        && !text.contains(['\0', '\u{feff}'])
    {
        encodings(text);
    }
    keys(bytes);
});
