//! What is kept of a password.

use std::{fmt, ops::RangeInclusive};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest as _, Sha256, Sha512};
use subtle::ConstantTimeEq as _;

/// How often a password may be hashed: Kafka's bounds.
pub const ITERATIONS: RangeInclusive<u32> = 4096..=16384;

/// SCRAM with one hash function. The numbers are Kafka's (KIP-554).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// `SCRAM-SHA-256`.
    Sha256 = 1,
    /// `SCRAM-SHA-512`.
    Sha512 = 2,
}

impl Mechanism {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Its name in SASL.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The one of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// Of a hash, in bytes.
    const fn size(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// SCRAM's `SaltedPassword`. Takes milliseconds.
    pub(crate) fn salt_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let mut salted = vec![0; self.size()];
        match self {
            Self::Sha256 => pbkdf2::pbkdf2_hmac::<Sha256>(password, salt, iterations, &mut salted),
            Self::Sha512 => pbkdf2::pbkdf2_hmac::<Sha512>(password, salt, iterations, &mut salted),
        }
        salted
    }

    pub(crate) fn hash(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(bytes).to_vec(),
            Self::Sha512 => Sha512::digest(bytes).to_vec(),
        }
    }

    pub(crate) fn sign(self, key: &[u8], text: &str) -> Vec<u8> {
        fn with<M: Mac + KeyInit>(key: &[u8], text: &str) -> Vec<u8> {
            let mac = M::new_from_slice(key).expect("HMAC takes a key of any length");
            mac.chain_update(text).finalize().into_bytes().to_vec()
        }
        match self {
            Self::Sha256 => with::<Hmac<Sha256>>(key, text),
            Self::Sha512 => with::<Hmac<Sha512>>(key, text),
        }
    }
}

/// Enough to check a client's proof, and too little to make one. Passwords can be guessed against it, so `Debug` shows no key.
#[derive(Clone)]
pub struct Credential {
    pub(crate) mechanism: Mechanism,
    pub(crate) iterations: u32,
    pub(crate) salt: Vec<u8>,
    pub(crate) stored_key: Vec<u8>,
    pub(crate) server_key: Vec<u8>,
}

/// Why something is no credential: Kafka's `UNACCEPTABLE_CREDENTIAL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unacceptable {
    /// Not within [`ITERATIONS`].
    #[error("iterations must be from {} to {}", ITERATIONS.start(), ITERATIONS.end())]
    Iterations,
    /// There is no salt, or no password.
    #[error("salt and password must not be empty")]
    Empty,
    /// It is not what [`Credential::stored`] gives.
    #[error(
        "a credential is salt=…,stored_key=…,server_key=…,iterations=…, with keys of its hash's size in base64"
    )]
    Malformed,
}

/// A salt that says who has set the password, to whoever knows `source`, and otherwise looks like `random`. So that needs no state of its
/// own, and ends with the password.
#[must_use]
pub fn salt_of_source(mut random: [u8; 16], source: &str) -> [u8; 16] {
    let (kept, mark) = random.split_at_mut(9);
    mark.copy_from_slice(&Mechanism::Sha256.sign(kept, source)[..7]);
    random
}

impl Credential {
    /// Of a password as its bytes are: Kafka's clients don't normalise it either. Takes milliseconds.
    pub fn of_password(mechanism: Mechanism, password: &[u8], salt: &[u8]) -> Result<Self, Unacceptable> {
        if password.is_empty() {
            return Err(Unacceptable::Empty);
        }
        let iterations = *ITERATIONS.start();
        Self::of_salted(mechanism, &mechanism.salt_password(password, salt, iterations), salt, iterations)
    }

    /// Of a password that its owner has hashed, as in AlterUserScramCredentials.
    pub fn of_salted(
        mechanism: Mechanism,
        salted: &[u8],
        salt: &[u8],
        iterations: u32,
    ) -> Result<Self, Unacceptable> {
        if salted.is_empty() {
            return Err(Unacceptable::Empty);
        }
        let stored_key = mechanism.hash(&mechanism.sign(salted, "Client Key"));
        let server_key = mechanism.sign(salted, "Server Key");
        Self { mechanism, iterations, salt: salt.to_vec(), stored_key, server_key }.checked()
    }

    /// Of keys that another server has kept.
    pub fn of_keys(
        mechanism: Mechanism,
        [salt, stored_key, server_key]: [&[u8]; 3],
        iterations: u32,
    ) -> Result<Self, Unacceptable> {
        let [salt, stored_key, server_key] = [salt, stored_key, server_key].map(<[u8]>::to_vec);
        Self { mechanism, iterations, salt, stored_key, server_key }.checked()
    }

    /// A stand-in for a user who has none, so that a login fails as late and as slowly as by a wrong password. No proof fits it. Its salt
    /// follows from `seed` and the name, since one that changed between attempts would give it away.
    #[must_use]
    pub fn decoy(mechanism: Mechanism, seed: &[u8], user: &str) -> Self {
        // Shaped like the salts of Semel's client, which are random UUIDs.
        let mut salt = mechanism.sign(seed, user)[..16].to_vec();
        (salt[6], salt[8]) = (salt[6] & 0x0f | 0x40, salt[8] & 0x3f | 0x80);
        let [stored_key, server_key] = [(); 2].map(|()| vec![0; mechanism.size()]);
        Self { mechanism, iterations: *ITERATIONS.start(), salt, stored_key, server_key }
    }

    /// Reads what [`stored`](Self::stored) wrote.
    pub fn parse(mechanism: Mechanism, text: &str) -> Result<Self, Unacceptable> {
        let field =
            |name| text.split(',').find_map(|field| field.strip_prefix(name)).ok_or(Unacceptable::Malformed);
        let bytes = |name| BASE64.decode(field(name)?).map_err(|_| Unacceptable::Malformed);
        let iterations = field("iterations=")?.parse().map_err(|_| Unacceptable::Iterations)?;
        let (salt, stored_key, server_key) = (bytes("salt=")?, bytes("stored_key=")?, bytes("server_key=")?);
        Self { mechanism, iterations, salt, stored_key, server_key }.checked()
    }

    /// As the value of a user's setting, in Kafka's form.
    #[must_use]
    pub fn stored(&self) -> String {
        let [salt, stored, server] =
            [&self.salt, &self.stored_key, &self.server_key].map(|bytes| BASE64.encode(bytes));
        format!("salt={salt},stored_key={stored},server_key={server},iterations={}", self.iterations)
    }

    /// It is no secret: every client that tries to log in is told it.
    #[must_use]
    pub fn salt(&self) -> &[u8] {
        &self.salt
    }

    /// Which mechanism it is for.
    #[must_use]
    pub const fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// How often the password was hashed; within [`ITERATIONS`].
    #[must_use]
    pub const fn iterations(&self) -> u32 {
        self.iterations
    }

    /// Compares in constant time. Takes milliseconds.
    pub(crate) fn is_of_password(&self, password: &[u8]) -> bool {
        let Self { mechanism, iterations, salt, stored_key, .. } = self;
        let salted = mechanism.salt_password(password, salt, *iterations);
        mechanism.hash(&mechanism.sign(&salted, "Client Key")).ct_eq(stored_key).into()
    }

    fn checked(self) -> Result<Self, Unacceptable> {
        if !ITERATIONS.contains(&self.iterations) {
            Err(Unacceptable::Iterations)
        } else if self.salt.is_empty() {
            Err(Unacceptable::Empty)
        } else if [&self.stored_key, &self.server_key].iter().any(|key| key.len() != self.mechanism.size()) {
            Err(Unacceptable::Malformed)
        } else {
            Ok(self)
        }
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {} iterations", self.mechanism.name(), self.iterations)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_could_check_a_proof_is_read() {
        let text = Credential::of_salted(Mechanism::Sha512, b"salted", b"abc", 8192).unwrap().stored();
        assert_eq!(Credential::parse(Mechanism::Sha512, &text).unwrap().stored(), text);
        for (mechanism, text, why) in [
            (Mechanism::Sha256, text.clone(), Unacceptable::Malformed),
            (Mechanism::Sha512, text.replace("8192", "1"), Unacceptable::Iterations),
            (Mechanism::Sha512, text.replace("YWJj", ""), Unacceptable::Empty),
            (Mechanism::Sha512, "password=secret".to_owned(), Unacceptable::Malformed),
        ] {
            assert_eq!(Credential::parse(mechanism, &text).unwrap_err(), why, "{text}");
        }
    }
}
