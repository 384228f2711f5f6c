//! What a stranger may send.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use semel_model::{Millis, Timestamp};
use semel_sasl::{
    Authorization, Bearer, Credential, Greeting, Mechanism, Plain, PrincipalRules,
    jwt::{KeySet, Validator},
    stateless,
};

/// Target, name and text.
pub(crate) const SEEDS: [(&str, &str, &str); 5] = [
    ("sasl_messages", "plain", "\0bob\0pencil"),
    ("sasl_messages", "oauthbearer", "n,a=bob,\x01auth=Bearer a.b.c\x01key=value\x01\x01"),
    (
        "sasl_messages",
        "scram",
        "n,,n=user,r=mine\nc=biws,r=mine~grpc~1000~0,p=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
    ),
    (
        "jwt",
        "forged",
        concat!(
            r#"{"alg":"EdDSA","kid":"2"}"#,
            "\n",
            r#"{"iss":"i","aud":["a"],"sub":"bob","exp":9,"nbf":0}"#,
            "\n",
            r#"forged"#,
            "\n",
            r#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"1","x":"Aghr-V7Cy2bhBMc4ayoJ4qD5Dv59U58j2bsDCeRmIgI"},{"kty":"EC","crv":"P-256","x":"AQ","y":"Ag"},{"kty":"RSA","use":"sig","n":"AQ","e":"AQAB"}]}"#
        ),
    ),
    ("principal_rules", "rule", "RULE:CN=([a-z]*)/$1\\//L,DEFAULT\nCN=bob"),
];

/// A client's two messages of SCRAM, a line each; and all of it as a stored credential. Nobody gets in by guessing.
pub fn scram(bytes: &[u8]) {
    let _ = Credential::parse(Mechanism::Sha256, &String::from_utf8_lossy(bytes));
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let Some(Ok(greeting)) = lines.next().map(Greeting::parse) else { return };
    let known = Credential::of_salted(Mechanism::Sha256, b"salted", b"salt", 4096).unwrap();
    let (challenge, _) = greeting.challenge(known, "ours");
    assert!(challenge.check(lines.next().unwrap_or_default()).is_err());
}

/// All of it as a message of PLAIN and of OAUTHBEARER, and as their headers; its first two lines as SCRAM's messages over gRPC.
pub fn sasl_messages(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let _ = Authorization::parse(&text).map(|header| header.claimed_user());
    for plain in [Plain::parse(bytes), Plain::parse_basic(bytes)].iter().flatten() {
        assert!(!plain.user().is_empty() && text.contains(plain.user()));
    }
    for bearer in [Bearer::parse(bytes), Bearer::parse_header(&text)].iter().flatten() {
        assert!(!bearer.token().is_empty() && text.contains(bearer.token()));
    }
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let Some(Ok(greeting)) = lines.next().map(Greeting::parse) else { return };
    let known = Credential::of_salted(Mechanism::Sha256, b"salted", b"salt", 4096).unwrap();
    assert!(stateless::check(greeting, known, lines.next().unwrap_or_default(), Timestamp(0)).is_err());
}

/// A token's header, claims and signature before their base64, and a key set, a line each; and all of it as a token.
pub fn jwt(bytes: &[u8]) {
    let validator = Validator {
        issuer: "i".to_owned(),
        audiences: vec!["a".to_owned()],
        subject_claim: "sub".to_owned(),
        clock_skew: Millis(30_000),
    };
    let mut lines = bytes.splitn(4, |byte| *byte == b'\n');
    let token = [(); 3].map(|()| BASE64.encode(lines.next().unwrap_or_default())).join(".");
    // Who chooses the key can sign, so only a token without any is judged.
    let keys = KeySet::parse(lines.next().unwrap_or_default()).ok();
    let _ = validator.validate(&semel_sasl::jwt::ClaimRules::default(), &token, keys.as_ref(), Timestamp(0));
    for token in [token.as_str(), &String::from_utf8_lossy(bytes)] {
        assert!(
            validator.validate(&semel_sasl::jwt::ClaimRules::default(), token, None, Timestamp(0)).is_err()
        );
    }
}

/// Rules and a subject, a line each.
pub fn principal_rules(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (rules, subject) = text.split_once('\n').unwrap_or((&text, ""));
    if let Ok(read) = PrincipalRules::parse(rules) {
        assert!(read.user(subject).is_some() || !rules.ends_with("DEFAULT"));
    }
}
