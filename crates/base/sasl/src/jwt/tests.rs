use proptest::prelude::*;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::json;

use super::{InvalidToken::*, *};

const NOW: Timestamp = Timestamp(1_800_000_000_000);
/// A key set without `alg`, and a token for each algorithm, signed by Node.js's `jose`.
const VECTORS: &str = include_str!("vectors.json");

fn validator() -> Validator {
    Validator {
        issuer: "https://issuer.test".to_owned(),
        audiences: vec!["other".to_owned(), "semel".to_owned()],
        subject_claim: "sub".to_owned(),
        clock_skew: Millis(30_000),
    }
}

fn pair(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

/// `object` with the members of `changes`; null removes one.
fn with(mut object: Value, changes: &Value) -> Value {
    let members = object.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    object
}

fn keys(changes: &Value) -> Result<KeySet, InvalidKeySet> {
    let key = json!({"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": BASE64.encode(pair(1).public_key())});
    KeySet::parse(json!({"keys": [with(key, changes)]}).to_string().as_bytes())
}

fn token(seed: u8, header: &Value, claims: &Value) -> String {
    let usual = json!({"iss": "https://issuer.test", "aud": "semel", "sub": "bob", "exp": 1_800_000_060});
    let parts = [with(json!({"alg": "EdDSA", "kid": "one"}), header), with(usual, claims)];
    let signed = parts.map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{signed}.{}", BASE64.encode(pair(seed).sign(signed.as_bytes())))
}

fn verify(token: &str) -> Result<(), InvalidToken> {
    validator().validate(&ClaimRules::default(), token, keys(&json!({})).ok().as_ref(), NOW).map(drop)
}

#[test]
fn a_required_claim_must_have_one_of_its_values() {
    for (name, found, is_accepted) in [
        ("hd", json!("a"), true),
        ("hd", json!(["b", "a"]), true),
        ("hd", json!(true), true),
        ("hd", json!(2), true),
        ("scp", json!("b a"), true),
        ("scope", json!("ab"), false),
        ("hd", json!("b a"), false),
        ("hd", json!("A"), false),
        ("hd", json!(false), false),
        ("hd", json!([]), false),
        ("hd", json!({"a": "a"}), false),
        ("hd", Value::Null, false),
    ] {
        let required = [(name.to_owned(), ["a", "true", "2"].map(String::from).to_vec())].into();
        let (rules, token) =
            (ClaimRules { required, ..ClaimRules::default() }, token(1, &json!({}), &json!({name: found})));
        let verdict = validator().validate(&rules, &token, keys(&json!({})).ok().as_ref(), NOW);
        assert_eq!(verdict.is_ok(), is_accepted, "{name}: {found}");
    }
}

#[test]
fn every_algorithm_verifies_what_another_library_signed() {
    let mut vectors: Value = serde_json::from_str(VECTORS).unwrap();
    let open = KeySet::parse(vectors.to_string().as_bytes()).unwrap();
    vectors["keys"].as_array_mut().unwrap().iter_mut().for_each(|key| key["alg"] = "PS384".into());
    let pinned = KeySet::parse(vectors.to_string().as_bytes()).unwrap();
    let tokens = vectors["tokens"].as_object().unwrap();
    assert_eq!(tokens.len(), 9);
    for (algorithm, token) in tokens {
        let verified =
            |keys| validator().validate(&ClaimRules::default(), token.as_str().unwrap(), Some(keys), NOW);
        let expected = Verified { subject: "bob".to_owned(), expires: NOW.plus(Millis(90_000)) };
        assert_eq!(verified(&open), Ok(expected), "{algorithm}");
        assert_eq!(verified(&pinned).is_ok(), algorithm == "PS384", "{algorithm}");
    }
}

#[test]
fn claims() {
    for (changes, verdict) in [
        (json!({"aud": ["account", "semel"]}), Ok(())),
        (json!({"aud": ["account"]}), Err(Audience)),
        (json!({"aud": "semel2"}), Err(Audience)),
        (json!({"aud": null}), Err(Audience)),
        (json!({"iss": "https://issuer.test/"}), Err(Issuer)),
        (json!({"iss": null}), Err(Issuer)),
        (json!({"exp": null}), Err(NoExpiry)),
        (json!({"exp": "1900000000"}), Err(NoExpiry)),
        (json!({"exp": 1_799_999_970.5}), Ok(())),
        (json!({"exp": 1_799_999_970}), Err(Expired)),
        (json!({"exp": 1e300}), Ok(())),
        (json!({"exp": -1e300}), Err(Expired)),
        (json!({"nbf": 1_800_000_030}), Ok(())),
        (json!({"nbf": 1_800_000_031}), Err(NotYetValid)),
        (json!({"nbf": "soon"}), Err(Malformed)),
        (json!({"sub": null}), Err(Subject)),
        (json!({"sub": " "}), Err(Subject)),
        (json!({"sub": 7}), Err(Subject)),
        (json!({"sub": "bob\nroot"}), Err(Subject)),
        (json!({"groups": "g".repeat(40_000)}), Ok(())),
        (json!({"groups": "g".repeat(50_000)}), Err(Malformed)),
    ] {
        assert_eq!(verify(&token(1, &json!({}), &changes)), verdict, "{:.80}", changes.to_string());
    }
    let by_client = Validator { subject_claim: "azp".to_owned(), ..validator() };
    let token = token(1, &json!({}), &json!({"azp": "shop"}));
    assert_eq!(
        by_client
            .validate(&ClaimRules::default(), &token, keys(&json!({})).ok().as_ref(), NOW)
            .unwrap()
            .subject,
        "shop"
    );
}

#[test]
fn headers_and_signatures() {
    let brought = json!({"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(pair(2).public_key())});
    for (seed, header, verdict) in [
        (1, json!({"kid": null, "typ": "at+jwt"}), Ok(())),
        (1, json!({"alg": "none"}), Err(Algorithm)),
        (1, json!({"alg": "HS256"}), Err(Algorithm)),
        (1, json!({"alg": null}), Err(Algorithm)),
        (1, json!({"alg": "ES256"}), Err(Signature)),
        (1, json!({"crit": ["b64"]}), Err(Malformed)),
        (1, json!({"kid": "two"}), Err(UnknownKey)),
        (2, json!({}), Err(Signature)),
        (2, json!({"kid": null, "jwk": brought}), Err(UnknownKey)),
    ] {
        assert_eq!(verify(&token(seed, &header, &json!({}))), verdict, "{header}");
    }
    let good = token(1, &json!({}), &json!({}));
    assert_eq!(verify(&good[..=good.rfind('.').unwrap()]), Err(Signature));
    assert_eq!(verify(&format!("{good}.a.b")), Err(Malformed));
    assert_eq!(verify("opaque"), Err(Malformed));
    assert_eq!(validator().validate(&ClaimRules::default(), &good, None, NOW), Err(UnknownKey));
    assert_eq!(verify(&token(2, &json!({"kid": "two"}), &json!({"iss": "elsewhere"}))), Err(Issuer));
}

#[test]
fn only_signing_keys_are_read() {
    for usable in [json!({"use": "sig", "alg": "EdDSA"}), json!({"key_ops": ["verify"], "kid": null})] {
        let verified = validator().validate(
            &ClaimRules::default(),
            &token(1, &json!({}), &json!({})),
            keys(&usable).ok().as_ref(),
            NOW,
        );
        assert!(verified.is_ok(), "{usable}");
    }
    for skipped in [
        json!({"use": "enc"}),
        json!({"key_ops": ["wrapKey"]}),
        json!({"alg": "RSA-OAEP"}),
        json!({"kty": "oct", "k": "c2VjcmV0"}),
        json!({"kty": "RSA", "n": BASE64.encode([255; 128]), "e": "AQAB"}),
        json!({"crv": "X25519"}),
        json!({"x": "AAAA"}),
    ] {
        assert_eq!(keys(&skipped), Err(InvalidKeySet::NoSigningKey), "{skipped}");
    }
    for document in ["", "[]", r#"{"jwks_uri": "x"}"#] {
        assert_eq!(KeySet::parse(document.as_bytes()), Err(InvalidKeySet::Malformed));
    }
}

proptest! {
    #[test]
    fn no_changed_character_goes_unnoticed(at in any::<prop::sample::Index>(), new in "[A-Za-z0-9_.=-]") {
        let mut token = token(1, &json!({}), &json!({}));
        let at = at.index(token.len());
        prop_assume!(token[at..=at] != new);
        token.replace_range(at..=at, &new);
        prop_assert!(verify(&token).is_err());
    }
}
