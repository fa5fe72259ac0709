//! Passwords, and secrets that nobody has to remember.

use std::fmt::Write as _;

use corral_model::PasswordHash;
use hmac::Hmac;
use sha2::Sha256;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use uuid::Uuid;

/// How often the function is applied, so that guessing takes its time. Builds for tests are slow enough.
const ROUNDS: u32 = if cfg!(debug_assertions) { 1000 } else { 600_000 };

/// Only one password is worked on at a time: whoever guesses many keeps one processor busy, and not all.
static TURN: Semaphore = Semaphore::const_new(1);

/// What a new password is checked against later.
pub(crate) async fn hash(password: &str) -> PasswordHash {
    let salt = secret();
    let hash = derive(password.into(), salt.clone(), ROUNDS).await;
    PasswordHash { rounds: ROUNDS, salt, hash }
}

/// Whether this is the password of which `hash` was made.
pub(crate) async fn is_right(password: &str, hash: &PasswordHash) -> bool {
    let derived = derive(password.into(), hash.salt.clone(), hash.rounds).await;
    // Neither is known to who asks, so the time that it takes to compare them tells nothing.
    derived == hash.hash
}

async fn derive(password: String, salt: String, rounds: u32) -> String {
    let turn = TURN.acquire().await.expect("it is never closed");
    let work = move || {
        // The thread keeps the turn, because it goes on when the client disconnects.
        let _turn = turn;
        let mut hash = [0; 32];
        pbkdf2::pbkdf2::<Hmac<Sha256>>(password.as_bytes(), salt.as_bytes(), rounds, &mut hash)
            .expect("a key may have any length");
        hexadecimal(&hash)
    };
    spawn_blocking(work).await.expect("it does not panic, and nobody aborts it")
}

/// A random text of 64 digits.
pub(crate) fn secret() -> String {
    hexadecimal(&[Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat())
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(2 * bytes.len()), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a text takes everything");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_password_is_right() {
        let hash = hash("pässword").await;
        assert!(is_right("pässword", &hash).await);
        assert!(!is_right("password", &hash).await);
        assert!(!is_right("", &hash).await);
    }
}
