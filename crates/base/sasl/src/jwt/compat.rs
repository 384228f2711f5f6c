//! Released functions that Semel no longer calls.

use super::{ClaimRules, InvalidToken, KeySet, Timestamp, Validator, Verified};

impl Validator {
    /// Verifies a token at `now`, by the issuer's keys as far as they are known. Takes up to a millisecond for each key that is tried.
    pub fn verify(
        &self,
        token: &str,
        keys: Option<&KeySet>,
        now: Timestamp,
    ) -> Result<Verified, InvalidToken> {
        self.validate(&ClaimRules::default(), token, keys, now)
    }
}
