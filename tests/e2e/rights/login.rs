//! The client's side of SCRAM-SHA-256 (RFC 5802) and of a node's proof, written apart from Semel's own.

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use semel_kafka_wire::messages as m;
use semel_tests::clock;
use semel_tests::typed::Client;
use sha2::{Digest as _, Sha256};

pub(super) const MECHANISM: &str = "SCRAM-SHA-256";
pub(crate) const NODE_SECRET: &str = "the-secret-of-this-test";

/// Every user's. Neither side needs the password itself, so hundreds of logins cost no key derivation.
const SALTED_PASSWORD: &[u8] = b"thirty-two bytes for every user.";
const SALT: &[u8] = b"salt of the tests";
const ITERATIONS: i32 = 4096;

pub(crate) fn upsertion(user: &str) -> m::alter_user_scram_credentials::ScramCredentialUpsertion {
    m::alter_user_scram_credentials::ScramCredentialUpsertion {
        name: user.into(),
        mechanism: 1,
        iterations: ITERATIONS,
        salt: SALT.into(),
        salted_password: SALTED_PASSWORD.into(),
    }
}

/// The same credential as gRPC's `AlterConfigs` takes it.
pub(super) fn credential() -> String {
    let stored = STANDARD.encode(Sha256::digest(hmac(SALTED_PASSWORD, "Client Key")));
    let server = STANDARD.encode(hmac(SALTED_PASSWORD, "Server Key"));
    format!("salt={},stored_key={stored},server_key={server},iterations={ITERATIONS}", STANDARD.encode(SALT))
}

pub(super) fn client_first(user: &str) -> String {
    format!("n,,n={user},r=nonce-of-{user}")
}

pub(super) fn log_in(client: &mut Client, user: &str) -> Result<()> {
    let handshake = client.ask(1, m::SaslHandshakeRequest { mechanism: MECHANISM.into() })?;
    ensure!(handshake.error_code.is_none(), "{handshake:?}");
    let mut step = |message: String| {
        let response = client.ask(1, m::SaslAuthenticateRequest { auth_bytes: message.into() })?;
        ensure!(response.error_code.is_none(), "login of {user}: {response:?}");
        Ok(String::from_utf8(response.auth_bytes.to_vec())?)
    };
    let server_first = step(client_first(user))?;
    step(client_final(user, &server_first)?).map(drop)
}

/// The value of gRPC's `authorization` header.
pub(super) fn authorization(user: &str, server_first: &str) -> Result<String> {
    let [first, last] =
        [client_first(user), client_final(user, server_first)?].map(|text| STANDARD.encode(text));
    Ok(format!("{MECHANISM} {first} {last}"))
}

/// The value of the `semel-node` header.
pub(super) fn node_proof(secret: &str) -> String {
    let seconds = clock::unix_ms() / 1000;
    let mac = hmac(secret.as_bytes(), &format!("semel-node {seconds}"));
    mac.iter().fold(format!("{seconds}."), |text, byte| format!("{text}{byte:02x}"))
}

fn client_final(user: &str, server_first: &str) -> Result<String> {
    let nonce = server_first.split(',').find(|part| part.starts_with("r=")).context("the server's nonce")?;
    let unproven = format!("c=biws,{nonce}");
    let key = hmac(SALTED_PASSWORD, "Client Key");
    let bare = &client_first(user)["n,,".len()..];
    let signature = hmac(&Sha256::digest(&key), &format!("{bare},{server_first},{unproven}"));
    let proof: Vec<u8> = key.iter().zip(signature).map(|(key, signature)| key ^ signature).collect();
    Ok(format!("{unproven},p={}", STANDARD.encode(proof)))
}

fn hmac(key: &[u8], text: &str) -> Vec<u8> {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    mac.chain_update(text).finalize().into_bytes().to_vec()
}
