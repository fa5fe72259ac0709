//! Request signatures, in the variants that existing clients produce.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha1::Sha1;
use tokio::sync::Semaphore;
use tokio::task::block_in_place;

/// The sets of punctuation characters that different clients do not percent-encode when they sign a request.
/// Letters, digits and `. - _` are never encoded.
const UNESCAPED_SETS: [&str; 4] = ["*", "~*", "~[]*", "~"];

/// The size of parameters in bytes above which a signature is verified off the runtime's workers.
const SHORT_MAX: usize = 4096;

/// Lets the signatures of long requests occupy only one CPU. Their sender is unknown, so no account's share bounds them.
static LONG_PERMIT: Semaphore = Semaphore::const_new(1);

/// Like [`is_valid`], but does not block the runtime.
pub(crate) async fn verify(parameters: &[(String, String)], signature: &str, secret_key: &str) -> bool {
    if parameters.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() <= SHORT_MAX {
        return is_valid(parameters, signature, secret_key);
    }
    let _turn = LONG_PERMIT.acquire().await;
    block_in_place(|| is_valid(parameters, signature, secret_key))
}

/// Returns whether `signature` matches these request parameters and secret key. Clients differ in how they
/// encode the signed string, so every known variant is tried.
///
/// Every variant signs all parameters, so accepting several does not weaken the check.
fn is_valid(parameters: &[(String, String)], signature: &str, secret_key: &str) -> bool {
    let Ok(signature) = STANDARD.decode(signature.trim()) else { return false };
    let signed: Vec<_> =
        parameters.iter().filter(|(name, _)| !name.eq_ignore_ascii_case("signature")).collect();
    let mut as_sent = signed.clone();
    as_sent.sort_by(|left, right| left.0.cmp(&right.0));
    let mut without_case = signed;
    without_case.sort_by_key(|(name, _)| name.to_lowercase());
    let orders = [as_sent, without_case];
    orders.iter().any(|order| {
        UNESCAPED_SETS.iter().any(|bare| {
            let names_too = [false, true].into_iter();
            names_too.map(|names_too| string_to_sign(order, bare, names_too)).any(|text| {
                let mac = mac(&text, secret_key);
                mac.verify_slice(&signature).is_ok()
            })
        })
    })
}

/// Signs a request. For use by clients of this API.
pub fn sign(parameters: &[(String, String)], secret_key: &str) -> String {
    let mut sorted: Vec<_> = parameters.iter().collect();
    sorted.sort_by(|left, right| left.0.cmp(&right.0));
    STANDARD.encode(mac(&string_to_sign(&sorted, "*", false), secret_key).finalize().into_bytes())
}

fn mac(text: &str, secret_key: &str) -> Hmac<Sha1> {
    let mac =
        Hmac::<Sha1>::new_from_slice(secret_key.as_bytes()).expect("HMAC should accept keys of any length");
    mac.chain_update(text)
}

/// Builds the string to sign: all parameters in the given order, in lower case.
fn string_to_sign(parameters: &[&(String, String)], bare: &str, names_too: bool) -> String {
    let pairs = parameters.iter().map(|(name, value)| {
        // Escape `&` in parameter names. Otherwise an attacker could merge `expires` and `signatureversion`
        // into one name without changing the signature, and replay an expired request.
        let name = if names_too { encode(name, "[]") } else { name.replace('&', "%26") };
        format!("{name}={}", encode(value, bare))
    });
    pairs.collect::<Vec<_>>().join("&").to_lowercase()
}

/// Percent-encodes `text`, leaving the characters in `bare` unescaped.
pub(crate) fn encode(text: &str, bare: &str) -> String {
    text.bytes().fold(String::with_capacity(text.len()), |mut encoded, byte| {
        let character = char::from(byte);
        if byte.is_ascii_alphanumeric()
            || ".-_".contains(character)
            || (byte.is_ascii() && bare.contains(character))
        {
            encoded.push(character);
        } else {
            let digit = |half: u8| char::from(b"0123456789ABCDEF"[usize::from(half)]);
            encoded.extend(['%', digit(byte >> 4), digit(byte & 15)]);
        }
        encoded
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn request_signatures_are_accepted_in_every_variant_that_clients_produce() {
        let sent = pairs(&[
            ("command", "deployVirtualMachine"),
            ("apiKey", "key"),
            ("affinitygroupids", "a,b"),
            ("details[10].a", "1"),
            ("details[2].a", "ü ~*[]+/%&😀"),
        ]);
        let lower = |(name, _): &&(String, String)| name.to_lowercase();
        let mut without_case: Vec<_> = sent.iter().collect();
        without_case.sort_by_key(lower);
        let mut as_sent: Vec<_> = sent.iter().collect();
        as_sent.sort();
        for (order, bare, names_too) in [
            (&as_sent, "*", false),
            (&without_case, "~*", false),
            (&without_case, "~[]*", true),
            (&without_case, "~", false),
        ] {
            let signature = STANDARD
                .encode(mac(&string_to_sign(order, bare, names_too), "secret").finalize().into_bytes());
            assert!(is_valid(&sent, &signature, "secret"), "{bare} {names_too}");
            assert!(!is_valid(&sent, &signature, "another"));
            let mut changed = sent.clone();
            changed[0].1.push('x');
            assert!(!is_valid(&changed, &signature, "secret"));
        }
        assert!(is_valid(&sent, &sign(&sent, "secret"), "secret"));
        assert!(!is_valid(&sent, "no base64", "secret"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn long_signature_waits_for_the_permit_and_short_one_does_not() {
        use std::task::{Context, Poll, Waker};

        let [short, long] = [1, 5000].map(|len| pairs(&[("a", &"%".repeat(len))]));
        let [of_short, of_long] = [&short, &long].map(|sent| sign(sent, "secret"));
        let permit = LONG_PERMIT.acquire().await.unwrap();
        let mut waiting = Box::pin(verify(&long, &of_long, "secret"));
        assert_eq!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Pending);
        assert!(verify(&short, &of_short, "secret").await);
        drop(permit);
        assert!(waiting.await && !verify(&long, &of_short, "secret").await);
    }

    #[test]
    fn signature_is_rejected_if_two_parameters_are_merged_into_one_name() {
        let sent = pairs(&[("apikey", "k"), ("command", "c"), ("expires", "1"), ("signatureversion", "3")]);
        let signature = sign(&sent, "secret");
        assert!(is_valid(&sent, &signature, "secret"));
        let hidden = pairs(&[("apikey", "k"), ("command", "c"), ("expires=1&signatureversion", "3")]);
        assert!(!is_valid(&hidden, &signature, "secret"));
    }

    /// Checks the signing example in CloudStack's developer guide, in which the request string is
    /// lower-cased, signed with HMAC-SHA1 and encoded in base64.
    #[test]
    fn string_to_sign_is_sorted_and_lower_case() {
        let sent = pairs(&[("response", "json"), ("command", "listUsers"), ("apiKey", "A B+c")]);
        let mut sorted: Vec<_> = sent.iter().collect();
        sorted.sort();
        assert_eq!(string_to_sign(&sorted, "*", false), "apikey=a%20b%2bc&command=listusers&response=json");
    }
}
