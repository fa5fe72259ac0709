//! The `userdata` parameter.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corral_model::{Purpose, Secret, USER_DATA_MAX};
use percent_encoding::percent_decode_str;

use crate::context::request::Request;
use crate::error::ApiError;
use crate::parameters::lenient_base64;

/// Returns the request's `userdata` as canonical base64 in its stored form, or `None` if it is missing or empty.
pub(crate) fn read(request: &Request<'_>) -> Result<Option<Secret>, ApiError> {
    // Allow five characters per byte: base64 needs four characters for three bytes, percent-encoding can
    // triple that, and there may be line breaks.
    let text = request.parameters.long_text("userdata", USER_DATA_MAX * 5)?;
    let data = text.map(normalize).transpose()?.filter(|data| !data.is_empty());
    Ok(data.map(|data| request.sealer.seal(Purpose::USER_DATA, &data)))
}

fn normalize(text: &str) -> Result<String, ApiError> {
    // Some clients URL-encode the value twice.
    let data = lenient_base64::decode(&percent_decode_str(text).decode_utf8_lossy()).ok_or_else(|| {
        invalid!("userdata", "is not valid base64; encode the whole file, for example with `base64 -w0`")
    })?;
    if data.len() > USER_DATA_MAX {
        return Err(invalid!("userdata", "has {} bytes; at most {USER_DATA_MAX} are allowed", data.len()));
    }
    Ok(STANDARD.encode(data))
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
    use proptest::prelude::*;

    use super::*;
    use crate::auth::signature::encode;

    proptest! {
        #[test]
        fn base64_variants_normalize_to_canonical_base64(data: Vec<u8>) {
            let strict = STANDARD.encode(&data);
            for engine in [STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD] {
                let text = engine.encode(&data);
                let (start, end) = text.split_at(text.len() / 2);
                let wrapped = format!("{start}\r\n{end}\n");
                for form in [&text, &wrapped, &encode(&wrapped, "")] {
                    prop_assert_eq!(normalize(form), Ok(strict.clone()));
                }
            }
        }

        #[test]
        fn arbitrary_text_is_rejected_or_normalized_to_valid_base64(text in "[A-Za-z0-9+/_=% é-]{0,12}") {
            if let Ok(strict) = normalize(&text) {
                prop_assert!(STANDARD.decode(strict).is_ok());
            }
        }
    }
}
