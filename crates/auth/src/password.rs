//! Passwords: argon2id with 19 MiB, two passes and one lane. A node computes one hash at a time, on a thread for blocking work.

use std::collections::HashSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use argon2::password_hash::{CustomizedPasswordHasher, PasswordHasher, phc};
use argon2::{Argon2, Params};
use aws_lc_rs::hmac;
use ringfort_request::{Code, Refusal};

use crate::throttle::{self, Throttle, network};

const PASSWORD_BYTES_MAX: usize = 1024;
/// More than the accounts can have at one time.
const CHECKED_MAX: usize = 4096;
/// Checked for unknown users, so that the answer takes as long as for known ones.
const NO_PASSWORD: &str = "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

pub struct Password(String);

impl Password {
    /// Checks a new password.
    ///
    /// # Errors
    /// It is empty or too long, or has control characters, which Basic credentials do not allow.
    pub fn new(text: String) -> Result<Self, Refusal> {
        if (1..=PASSWORD_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control) {
            return Ok(Self(text));
        }
        let detail =
            format!("a password has 1 to {PASSWORD_BYTES_MAX} bytes and no control characters");
        Err(Refusal::not_applied(Code::InvalidArgument, detail))
    }

    /// Computes the hash with a new salt. Blocks for some 20 ms.
    ///
    /// # Errors
    /// The system refused memory or random bytes.
    pub fn hash(&self) -> Result<PasswordHash, Refusal> {
        let hash = Argon2::default().hash_password(self.0.as_bytes()).map_err(not_hashed)?;
        Ok(PasswordHash { text: hash.to_string() })
    }
}

/// The hash of a password, with its salt and parameters.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[prost(skip_debug)]
pub struct PasswordHash {
    #[prost(string, tag = "1")]
    text: String,
}

impl PasswordHash {
    /// Reads a hash in the PHC string format.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        phc::PasswordHash::new(text).ok()?.hash.map(|_| Self { text: text.to_owned() })
    }

    /// The hash in the PHC string format.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether both hashes have the same parameters and the same salt.
    pub(crate) fn has_salt_of(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|hash| Some(hash.text.rsplit_once('$')?.0));
        own == other
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash")
    }
}

/// Which password of a user a client has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sent {
    Wrong,
    Present,
    Old,
}

/// Verifies passwords, and remembers the results.
#[derive(Default)]
pub(crate) struct Passwords {
    /// Fast digests of hash, user and password: one set for each [`Sent`].
    checked: [Mutex<HashSet<Box<[u8]>>>; 3],
    by_user: Throttle<(Option<IpAddr>, String)>,
    by_address: Throttle<Option<IpAddr>>,
    hashing: Arc<tokio::sync::Mutex<()>>,
}

impl Passwords {
    /// Compares a password with the present and the old one of a user. `hash` is `None` if the user is unknown or has no password.
    pub(crate) async fn verify(
        &self,
        address: Option<IpAddr>,
        user: &str,
        hash: Option<&PasswordHash>,
        old: Option<&PasswordHash>,
        password: String,
    ) -> Result<Sent, Refusal> {
        let address = address.map(network);
        let text = hash.map_or(NO_PASSWORD, PasswordHash::as_str).to_owned();
        let old = old.map_or_default(|old| old.text.clone());
        let key = hmac::Key::new(hmac::HMAC_SHA256, [&*text, &old].concat().as_bytes());
        let digest: Box<[u8]> =
            hmac::sign(&key, format!("{user}:{password}").as_bytes()).as_ref().into();
        // Right passwords wait for their turn too. Otherwise a guess would be known as wrong as soon as its answer is late.
        let of_user = self.by_user.turn((address, user.to_owned())).await?;
        let known = [Sent::Wrong, Sent::Present, Sent::Old]
            .into_iter()
            .find(|sent| self.checked(*sent).contains(&digest));
        if let Some(sent) = known {
            // A repeated wrong password is no guess. Clients that still have an old one must not delay those with the new one.
            of_user.excuse();
            if sent == Sent::Wrong {
                throttle::pause().await;
            }
            return Ok(sent);
        }
        // Each address has at most one attempt in the queue for hashes.
        let of_address = self.by_address.turn(address).await?;
        let sent = self.run(move || compare(&text, &old, &password)).await?;
        let sent = if hash.is_some() { sent } else { Sent::Wrong };
        let mut checked = self.checked(sent);
        if checked.len() >= CHECKED_MAX {
            checked.clear();
        }
        checked.insert(digest);
        if sent != Sent::Wrong {
            of_address.excuse();
            of_user.excuse();
        }
        Ok(sent)
    }

    pub(crate) async fn hash(&self, password: Password) -> Result<PasswordHash, Refusal> {
        self.run(move || password.hash()).await?
    }

    pub(crate) async fn hash_like(
        &self,
        password: Password,
        model: PasswordHash,
    ) -> Result<PasswordHash, Refusal> {
        let hash = self.run(move || hash_like(&model.text, &password.0)).await?;
        let hash = hash.ok_or_else(|| not_hashed("the present hash is malformed"))?;
        Ok(PasswordHash { text: hash.to_string() })
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let turn = Arc::clone(&self.hashing).lock_owned().await;
        let work = move || {
            // Held by the thread, because the request may be given up earlier.
            let _turn = turn;
            work()
        };
        tokio::task::spawn_blocking(work).await.map_err(not_hashed)
    }

    fn checked(&self, sent: Sent) -> MutexGuard<'_, HashSet<Box<[u8]>>> {
        self.checked[sent as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Hashes a password with the salt and the parameters of another hash.
fn hash_like(model: &str, password: &str) -> Option<phc::PasswordHash> {
    let model = phc::PasswordHash::new(model).ok()?;
    let (salt, algorithm) = (model.salt.as_ref()?, Some(model.algorithm.as_str()));
    let params = Params::try_from(&model).ok()?;
    Argon2::default()
        .hash_password_customized(password.as_bytes(), salt, algorithm, model.version, params)
        .ok()
}

/// Computes one hash, because both passwords have the same salt. `old` is empty if the user has no old password.
fn compare(present: &str, old: &str, password: &str) -> Sent {
    // The library compares outputs in constant time.
    let output = |text| phc::PasswordHash::new(text).ok()?.hash;
    match hash_like(present, password).and_then(|hash| hash.hash) {
        sent @ Some(_) if sent == output(present) => Sent::Present,
        sent @ Some(_) if sent == output(old) => Sent::Old,
        _ => Sent::Wrong,
    }
}

fn not_hashed(error: impl fmt::Display) -> Refusal {
    Refusal::new(Code::Internal, format!("a password cannot be hashed: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_users_cost_as_much_as_known_ones() {
        let hash = Password::new("secret".into()).unwrap().hash().unwrap();
        assert_eq!(hash.as_str().rsplitn(3, '$').last(), NO_PASSWORD.rsplitn(3, '$').last());
        assert!(PasswordHash::parse(NO_PASSWORD).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn clients_with_an_old_password_do_not_delay_the_new_one() {
        let (passwords, hash) =
            (Arc::<Passwords>::default(), Password("new".into()).hash().unwrap());
        let login = |text: &str| {
            let (passwords, hash, text) = (Arc::clone(&passwords), hash.clone(), text.to_owned());
            tokio::spawn(
                async move { passwords.verify(None, "app", Some(&hash), None, text).await },
            )
        };
        let began = tokio::time::Instant::now();
        let old: Vec<_> = (0..100).map(|_| login("old")).collect();
        assert_eq!(login("new").await.unwrap(), Ok(Sent::Present));
        assert!(began.elapsed().as_millis() < 100);
        for login in old {
            assert_eq!(login.await.unwrap(), Ok(Sent::Wrong));
        }
    }

    #[tokio::test]
    async fn a_verified_password_needs_no_hash_until_it_changes() {
        let passwords = Passwords::default();
        let [old, new] = ["old", "new"].map(|text| Password(text.into()).hash().unwrap());
        let verify =
            |hash, text: &str| passwords.verify(None, "app", Some(hash), None, text.into());
        assert_eq!(verify(&old, "old").await, Ok(Sent::Present));
        assert_eq!(verify(&old, "new").await, Ok(Sent::Wrong));
        assert_eq!(verify(&new, "old").await, Ok(Sent::Wrong));
        let _busy = passwords.hashing.lock().await;
        let again = tokio::time::timeout(std::time::Duration::from_secs(10), verify(&old, "old"));
        assert_eq!(again.await, Ok(Ok(Sent::Present)));
    }
}
