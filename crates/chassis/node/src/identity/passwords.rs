//! Verifies the passwords of SASL PLAIN and HTTP Basic against the SCRAM credentials in the metadata.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use semel_env::{Entropy as _, RealEntropy};
use semel_metadata::ClusterImage;
use semel_sasl::{Credential, Mechanism, Plain};

use crate::identity::workers::{Busy, PASSWORDS};

/// One listener's verifier. It caches correct passwords, so guesses that keep the workers busy delay no active user.
pub struct PasswordVerifier {
    mechanisms: Vec<Mechanism>,
    /// By user: a digest of the last verified password and of the stored keys, so that a change of either takes effect at once.
    verified: Mutex<BTreeMap<String, Vec<u8>>>,
    digest_key: String,
}

/// The result of verifying a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordCheck {
    /// Correct, and not in the cache before.
    Verified,
    /// Correct, according to the cache.
    Cached,
    /// The password is wrong, or there is no such user.
    Wrong,
}

impl PasswordVerifier {
    /// Uses only the credentials of these mechanisms. Those of another may be of an earlier password.
    #[must_use]
    pub fn new(mechanisms: &[Mechanism]) -> Self {
        let digest_key = RealEntropy.uuid().to_string();
        Self { mechanisms: mechanisms.to_vec(), verified: Mutex::default(), digest_key }
    }

    /// Takes milliseconds on a worker thread, unless the password is cached.
    pub async fn verify(&self, image: &ClusterImage, plain: Plain) -> Result<PasswordCheck, Busy> {
        let (user, stored) = (plain.user().to_owned(), image.user_configs(plain.user()));
        let keys: Vec<_> =
            self.mechanisms.iter().filter_map(|one| Some((*one, stored.get(one.name())?.clone()))).collect();
        let digest = plain.digest(&format!("{}{keys:?}", self.digest_key));
        if self.verified.lock().get(&user) == Some(&digest) {
            return Ok(PasswordCheck::Cached);
        }
        let credential = move |mechanism| {
            let (_, text) = keys.iter().find(|(one, _)| *one == mechanism)?;
            Credential::parse(mechanism, text).ok()
        };
        if !PASSWORDS.run(move || plain.matches(credential)).await? {
            return Ok(PasswordCheck::Wrong);
        }
        let mut verified = self.verified.lock();
        // Forgets deleted users whenever the cache has doubled.
        if verified.insert(user, digest).is_none() && verified.len().is_power_of_two() {
            verified.retain(|user, _| !image.user_configs(user).is_empty());
        }
        Ok(PasswordCheck::Verified)
    }
}

#[cfg(test)]
mod tests {
    use semel_metadata::{ConfigResource, Record};
    use semel_model::MetadataIndex;

    use super::{PasswordCheck::*, *};

    #[tokio::test]
    async fn the_cache_follows_the_metadata() {
        let verifier = PasswordVerifier::new(&Mechanism::ALL);
        for (only_user, password, given, expected) in [
            ("alice", "pencil", "alice:pencil", Verified),
            ("alice", "pencil", "alice:pen", Wrong),
            ("alice", "pencil", "alice:pencil", Cached),
            ("alice", "crayon", "alice:pencil", Wrong),
            ("bob", "pencil", "alice:pencil", Wrong),
            ("bob", "pencil", "bob:pencil", Verified),
        ] {
            let (mut image, resource) = (ClusterImage::new(), ConfigResource::User(only_user.into()));
            let keys = Credential::of_password(Mechanism::Sha256, password.as_bytes(), b"salt").unwrap();
            let (key, value) = (Mechanism::Sha256.name().into(), Some(keys.stored().into()));
            image.apply(MetadataIndex(1), &Record::ConfigChange { resource, key, value });
            let plain = Plain::parse_basic(given.as_bytes()).unwrap();
            assert_eq!(verifier.verify(&image, plain).await.unwrap(), expected, "{given}");
        }
        assert!(verifier.verified.lock().keys().eq(["bob"]));
    }
}
