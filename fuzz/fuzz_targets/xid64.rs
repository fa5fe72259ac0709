#![no_main]

use zabra_proto::{Xid64Request, Xid64Translator};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = Xid64Request::recognize(bytes);
    let [whole, split] = [usize::MAX, 3].map(|chunk_len| {
        let (mut translator, mut narrow, mut wide) = (Xid64Translator::default(), Vec::new(), Vec::new());
        bytes.chunks(chunk_len).for_each(|chunk| translator.narrow(chunk, &mut narrow));
        assert!(narrow.len() <= bytes.len());
        narrow.chunks(chunk_len).for_each(|chunk| translator.widen(chunk, &mut wide));
        wide
    });
    assert_eq!(whole, split);
});
