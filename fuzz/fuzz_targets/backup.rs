#![no_main]

use std::io::Cursor;

use zabra_archive::backup;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    for file in [bytes, &backup::seal(bytes)] {
        let _ = backup::read(Cursor::new(file), &|_| ());
    }
});
