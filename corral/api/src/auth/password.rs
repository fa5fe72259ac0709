//! Password hashing and random secrets.

use corral_model::{PasswordHash, hex};
use hmac::Hmac;
use sha2::Sha256;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use uuid::Uuid;

/// The number of PBKDF2 iterations, high enough to slow down guessing. Debug builds use fewer because they
/// are unoptimized.
const ROUNDS: u32 = if cfg!(debug_assertions) { 1000 } else { 600_000 };

/// A semaphore that allows only one password hash to be computed at a time, so that a password-guessing
/// attack occupies only one CPU.
static HASH_PERMIT: Semaphore = Semaphore::const_new(1);

/// Hashes a new password with a random salt.
pub(crate) async fn hash(password: &str) -> PasswordHash {
    let salt = secret();
    let hash = derive(password.into(), salt.clone(), ROUNDS).await;
    PasswordHash { rounds: ROUNDS, salt, hash }
}

/// Returns whether `password` matches `hash`.
pub(crate) async fn verify(password: &str, hash: &PasswordHash) -> bool {
    let derived = derive(password.into(), hash.salt.clone(), hash.rounds).await;
    // The client knows neither hash, so the timing of this comparison leaks nothing.
    derived == hash.hash
}

async fn derive(password: String, salt: String, rounds: u32) -> String {
    let turn = HASH_PERMIT.acquire().await.expect("the semaphore should never be closed");
    let work = move || {
        // The blocking thread holds the permit, because it keeps running if the client disconnects.
        let _turn = turn;
        let mut hash = [0; 32];
        pbkdf2::pbkdf2::<Hmac<Sha256>>(password.as_bytes(), salt.as_bytes(), rounds, &mut hash)
            .expect("HMAC should accept keys of any length");
        hex(&hash)
    };
    spawn_blocking(work).await.expect("the hashing task should not panic or be aborted")
}

/// Returns a random string of 64 hex digits.
pub(crate) fn secret() -> String {
    hex(&[Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn password_verification_succeeds_only_for_the_correct_password() {
        let hash = hash("pässword").await;
        assert!(verify("pässword", &hash).await);
        assert!(!verify("password", &hash).await);
        assert!(!verify("", &hash).await);
    }
}
