//! Released items that the product no longer uses.

use semel_model::Timestamp;

#[cfg(feature = "server")]
use crate::jwt::{ClaimRules, InvalidToken, KeySet, Validator, Verified};
use crate::{
    ITERATIONS,
    node::{Purpose, Secrets},
    scram_client::{InvalidChallenge, ScramClient},
};

impl Secrets {
    /// The header's value for a call at `now`.
    #[must_use]
    pub fn proof(&self, now: Timestamp) -> String {
        self.prove(Purpose::Node, now)
    }

    /// Whether a header was made with one of the secrets, within 15 minutes of `now` either way.
    #[must_use]
    pub fn accepts(&self, header: &str, now: Timestamp) -> bool {
        self.verify(Purpose::Node, header, now)
    }
}

impl ScramClient {
    /// The client-final-message. The password counts as its bytes are, as in Kafka's clients. Takes milliseconds.
    pub fn client_final(&self, password: &[u8], server_first: &[u8]) -> Result<String, InvalidChallenge> {
        self.final_messages(password, server_first, ITERATIONS).map(|(client_final, _)| client_final)
    }
}

#[cfg(feature = "server")]
impl Validator {
    /// Verifies a token at `now`, by the issuer's keys as far as they are known. Takes up to a millisecond for each key that is tried.
    pub fn verify(
        &self,
        token: &str,
        keys: Option<&KeySet>,
        now: Timestamp,
    ) -> Result<Verified, InvalidToken> {
        self.verify_with(&ClaimRules::default(), token, keys, now)
    }
}
