//! The last step of SASL GSSAPI authentication, in which client and server negotiate a security layer (RFC
//! 4752, section 3). Both always choose none, so later traffic is neither signed nor encrypted.

use crate::GssError;
use crate::library::Context;

/// The bit that means "no security layer" in the first byte of a SASL GSSAPI negotiation message. The other
/// three bytes give the maximum message size, which is irrelevant without a security layer.
const NONE: u8 = 1;

/// Builds the server's list of supported SASL security layers. The only option offered is "no security
/// layer".
pub(crate) fn offer(context: &mut Context) -> Result<Vec<u8>, GssError> {
    context.wrap(&[NONE, 0, 0, 0])
}

/// Builds the client's reply to the server's list of SASL security layers, selecting "no security layer". The
/// reply has no authorization identity, so the server uses the principal from the client's Kerberos ticket.
pub(crate) fn choose(context: &mut Context, offer: &[u8]) -> Result<Vec<u8>, GssError> {
    match context.unwrap(offer)?[..] {
        [layers, _, _, _] if layers & NONE != 0 => context.wrap(&[NONE, 0, 0, 0]),
        [_, _, _, _] => Err(GssError::Protocol(
            "the server requires SASL integrity or encryption; only qop=auth is supported",
        )),
        _ => Err(GssError::Protocol("the SASL security layer offer from the server is malformed")),
    }
}

/// Validates the client's choice of security layer and returns the authorization identity, if the client sent
/// one.
pub(crate) fn verify_choice(context: &mut Context, choice: &[u8]) -> Result<Option<String>, GssError> {
    match &context.unwrap(choice)?[..] {
        [NONE, _, _, _, name @ ..] => {
            Ok((!name.is_empty()).then(|| String::from_utf8_lossy(name).into_owned()))
        }
        [_, _, _, _, ..] => Err(GssError::Protocol(
            "the client requested SASL integrity or encryption; only qop=auth is supported",
        )),
        _ => Err(GssError::Protocol("the SASL security layer choice from the client is malformed")),
    }
}
