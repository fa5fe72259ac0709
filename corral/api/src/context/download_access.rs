//! Decides who may download an extracted volume, and for how long.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corral_model::{Extract, JobId, World};
use corral_store::Sealer;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use subtle::ConstantTimeEq as _;

use crate::auth::grant::Grant;
use crate::time::now_ms;

/// Returns the token of the URL with which the user of `grant` downloads an opened `extract`.
pub(crate) fn token(world: &World, extract: &Extract, grant: Grant) -> String {
    // A server of release 0.1.5 accepts only the stored token.
    if world.is_upgrade_complete() { sign(extract, grant) } else { extract.token.expose().into() }
}

fn sign(extract: &Extract, Grant { user, revoked_ms }: Grant) -> String {
    let body = format!("{user}.{revoked_ms}");
    let mac = Hmac::<Sha256>::new_from_slice(extract.token.expose().as_bytes());
    let mac = mac.expect("HMAC should accept a key of any length").chain_update(&body);
    format!("{body}.{}", URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()))
}

fn grant_of(token: &str) -> Option<Grant> {
    let mut parts = token.split('.');
    Some(Grant { user: parts.next()?.parse().ok()?, revoked_ms: parts.next()?.parse().ok()? })
}

/// Returns the opened extract that a URL names, if the token is right, the extract has not expired, and the URL
/// [is not revoked](is_download_revoked).
pub fn admit_download(world: &World, sealer: &Sealer, job: JobId, token: &str) -> Option<Extract> {
    let extract = sealer.opened(&world.extracts.get(&job)?.record).ok()?;
    let is_signed =
        grant_of(token).is_some_and(|it| sign(&extract, it).as_bytes().ct_eq(token.as_bytes()).into());
    let is_admitted = extract.admits(if is_signed { extract.token.expose() } else { token }, now_ms());
    (is_admitted && !is_download_revoked(world, &extract, token)).then_some(extract)
}

/// Returns whether the user who got an admitted `token` has lost access since.
pub fn is_download_revoked(world: &World, extract: &Extract, token: &str) -> bool {
    grant_of(token)
        .is_some_and(|grant| !grant.holder(world).is_some_and(|it| it.may_use(world, extract.account)))
}
