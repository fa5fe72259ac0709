#![no_main]

// The module is private to `corral-agent`, so it is compiled here.
#[path = "../../corral/agent/src/storage/images/download/url.rs"]
#[expect(dead_code)]
mod url;

use self::url::Url;

type Cause = Box<dyn std::error::Error + Send + Sync>;

fn check(url: &Url) {
    let text = url.origin() + &url.target();
    assert!(url.target().starts_with('/') && text.bytes().all(|byte| byte.is_ascii_graphic()), "{text:?}");
    let again = Url::parse(&text).expect("an accepted URL can be read back");
    assert_eq!((again.origin(), again.target()), (url.origin(), url.target()));
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Ok(url) = Url::parse(&String::from_utf8_lossy(bytes)) {
        check(&url);
    }
    let first = Url::parse("https://ann:secret@images.example/a/b?c").expect("the URL is valid");
    if let Ok(next) = first.join(bytes) {
        check(&next);
        // Only a redirect with an `@` has credentials of its own.
        if !bytes.contains(&b'@') {
            assert_eq!(
                next.authorization(),
                first.authorization().filter(|_| next.origin() == first.origin())
            );
        }
    }
});
