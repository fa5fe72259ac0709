//! Base64 in the forms that CloudStack accepts.

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};

const ENGINE: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireNone),
);

/// Decodes the standard or the URL-safe alphabet, with any whitespace and any amount of padding.
///
/// Unlike CloudStack, this rejects text after the padding and a final character that does not complete a
/// byte, because ignoring them would lose data.
pub(crate) fn decode(text: &str) -> Option<Vec<u8>> {
    let standard = |character| match character {
        '-' => '+',
        '_' => '/',
        other => other,
    };
    let text: String = text.chars().filter(|character| !character.is_whitespace()).map(standard).collect();
    ENGINE.decode(text.trim_end_matches('=')).ok()
}
