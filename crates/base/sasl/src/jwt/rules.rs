//! Rules for a token's claims beyond those that Kafka's settings can express.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{InvalidToken, Object, items};

/// Additions to a [`Validator`](super::Validator). The default changes nothing.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClaimRules {
    /// Other accepted values of `iss`. They share the issuer's keys.
    pub additional_issuers: Vec<String>,
    /// The claim that is checked instead of `aud`.
    pub audience_claim: Option<String>,
    /// The claims that a token must have, each with one of the listed values.
    pub required: BTreeMap<String, Vec<String>>,
}

impl ClaimRules {
    /// A token without a required claim was issued for another use, which is reported as a wrong audience.
    pub(super) fn check_required(&self, claims: &Object) -> Result<(), InvalidToken> {
        let is_met = |(name, accepted): (&String, &Vec<String>)| {
            items(claims, name).iter().any(|found| accepted.iter().any(|value| matches(name, found, value)))
        };
        if self.required.iter().all(is_met) { Ok(()) } else { Err(InvalidToken::Audience) }
    }
}

fn matches(name: &str, found: &Value, expected: &str) -> bool {
    match found {
        // Scopes are one string, separated by spaces (RFC 8693, section 4.2). Entra ID calls the claim `scp`.
        Value::String(text) if matches!(name, "scope" | "scp") => text.split(' ').any(|one| one == expected),
        Value::String(text) => text == expected,
        Value::Bool(flag) => expected.parse() == Ok(*flag),
        Value::Number(number) => expected.parse().is_ok_and(|expected| *number == expected),
        Value::Null | Value::Array(_) | Value::Object(_) => false,
    }
}
