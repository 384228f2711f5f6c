//! Signed JSON Web Tokens (RFC 7519, RFC 8725): `HEADER.CLAIMS.SIGNATURE`, each in base64url.
//!
//! There is no way to skip the signature, the issuer, the audience or the expiry. Keys come from the [`KeySet`] alone: the headers by which
//! a token brings its own (`jwk`, `jku`, `x5c`, `x5u`) are never read.

mod keys;
mod rules;
#[cfg(test)]
mod tests;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use semel_model::{Millis, Timestamp};
use serde_json::{Map, Value};

use self::keys::Algorithm;
pub use self::{
    keys::{InvalidKeySet, KeySet},
    rules::ClaimRules,
};
use crate::Bearer;

/// The longest user name, in bytes.
const SUBJECT_BYTES_MAX: usize = 1024;

type Object = Map<String, Value>;

/// The requirements that a token must meet.
#[derive(Clone, Debug)]
pub struct Validator {
    /// Equal to the claim `iss`, byte for byte (`sasl.oauthbearer.expected.issuer`).
    pub issuer: String,
    /// The claim `aud` must name one of these (`sasl.oauthbearer.expected.audience`).
    pub audiences: Vec<String>,
    /// The claim that names the user (`sasl.oauthbearer.sub.claim.name`).
    pub subject_claim: String,
    /// Granted before `nbf` and after `exp` (`sasl.oauthbearer.clock.skew.seconds`).
    pub clock_skew: Millis,
}

/// The contents of a verified token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The user's name: not empty, and without control characters.
    pub subject: String,
    /// From when on it is refused: `exp` and the skew. Later than the time of the verification.
    pub expires: Timestamp,
}

/// Why a token is refused. The texts quote neither the token nor the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidToken {
    /// It is opaque, encrypted, damaged or too large, or has a critical extension.
    #[error("the token is not a signed JWT")]
    Malformed,
    /// It is unsigned, or signed by a shared secret or an unknown algorithm.
    #[error("the token is not signed by RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA")]
    Algorithm,
    /// All else is in order, so a newer key set may accept it.
    #[error("the token is not signed by any of the issuer's keys")]
    UnknownKey,
    /// The key that it names has not signed it.
    #[error("the token's signature is invalid")]
    Signature,
    /// `iss` is missing or another.
    #[error("the token is not from the expected issuer")]
    Issuer,
    /// `aud` is missing or names others, or a required claim does not match.
    #[error("the token is not for the expected audience, or lacks a required claim")]
    Audience,
    /// `exp` is missing or no number.
    #[error("the token has no expiry")]
    NoExpiry,
    /// `exp` has passed.
    #[error("the token has expired")]
    Expired,
    /// `nbf` has not come.
    #[error("the token is not valid yet")]
    NotYetValid,
    /// The subject's claim is missing, or no fit name.
    #[error("the token has no user name in the claim set by sasl.oauthbearer.sub.claim.name")]
    Subject,
}

impl Validator {
    /// Verifies a token at `now`, by the issuer's keys as far as they are known. Takes up to a millisecond for each key that is tried.
    pub fn validate(
        &self,
        rules: &ClaimRules,
        token: &str,
        keys: Option<&KeySet>,
        now: Timestamp,
    ) -> Result<Verified, InvalidToken> {
        let parts = token.rsplit_once('.').filter(|_| token.len() <= Bearer::BYTES_MAX);
        let (signed, signature) = parts.ok_or(InvalidToken::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(InvalidToken::Malformed)?;
        let (header, claims) = (object(header)?, object(claims)?);
        let signature = BASE64.decode(signature).map_err(|_| InvalidToken::Malformed)?;
        if header.contains_key("crit") {
            return Err(InvalidToken::Malformed);
        }
        let algorithm = text(&header, "alg").and_then(Algorithm::named).ok_or(InvalidToken::Algorithm)?;
        let id = text(&header, "kid");
        let candidates = || keys.into_iter().flat_map(|keys| keys.candidates(id));
        if candidates().any(|key| key.has_signed(algorithm, signed.as_bytes(), &signature)) {
            return self.check_claims(rules, &claims, now);
        }
        if id.is_some() && candidates().any(|key| key.id.is_some()) {
            return Err(InvalidToken::Signature);
        }
        // Nobody should fetch keys for a token that none could save.
        self.check_claims(rules, &claims, now).and(Err(InvalidToken::UnknownKey))
    }

    fn check_claims(
        &self,
        rules: &ClaimRules,
        claims: &Object,
        now: Timestamp,
    ) -> Result<Verified, InvalidToken> {
        let issuer = text(claims, "iss").ok_or(InvalidToken::Issuer)?;
        if issuer != self.issuer && !rules.additional_issuers.iter().any(|other| other == issuer) {
            return Err(InvalidToken::Issuer);
        }
        let audiences = items(claims, rules.audience_claim.as_deref().unwrap_or("aud"));
        if !audiences.iter().any(|named| self.audiences.iter().any(|expected| named == expected)) {
            return Err(InvalidToken::Audience);
        }
        rules.check_required(claims)?;
        let expires = claims.get("exp").and_then(time).ok_or(InvalidToken::NoExpiry)?.plus(self.clock_skew);
        if expires <= now {
            return Err(InvalidToken::Expired);
        }
        if let Some(start) = claims.get("nbf")
            && time(start).ok_or(InvalidToken::Malformed)? > now.plus(self.clock_skew)
        {
            return Err(InvalidToken::NotYetValid);
        }
        let is_fit = |name: &&str| {
            !name.trim().is_empty() && name.len() <= SUBJECT_BYTES_MAX && !name.contains(char::is_control)
        };
        let subject = text(claims, &self.subject_claim).filter(is_fit).ok_or(InvalidToken::Subject)?;
        Ok(Verified { subject: subject.to_owned(), expires })
    }
}

fn object(part: &str) -> Result<Object, InvalidToken> {
    let json = BASE64.decode(part).map_err(|_| InvalidToken::Malformed)?;
    serde_json::from_slice(&json).map_err(|_| InvalidToken::Malformed)
}

fn text<'a>(object: &'a Object, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}

/// The values of a claim that is a single value or a list.
fn items<'a>(claims: &'a Object, name: &str) -> &'a [Value] {
    match claims.get(name) {
        Some(Value::Array(all)) => all,
        one => one.map_or(&[], std::slice::from_ref),
    }
}

/// Seconds, which may have a fraction. The cast saturates.
fn time(seconds: &Value) -> Option<Timestamp> {
    Some(Timestamp((seconds.as_f64()? * 1000.0) as i64))
}
