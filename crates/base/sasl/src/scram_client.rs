//! The client's side of SCRAM, up to its proof.

use std::ops::RangeInclusive;

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use sha2::{Sha256, Sha512};

use crate::credential::{ITERATIONS, Mechanism};

/// The GS2 header: no channel binding, no authorization id.
const GS2_HEADER: &str = "n,,";
const GS2_HEADER_WITH_BINDING: &str = "p=tls-server-end-point,,";

/// Why a server-first-message gets no proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidChallenge {
    /// It is no server-first-message, or has a mandatory extension.
    #[error("the server's SCRAM message is malformed")]
    Malformed,
    /// It belongs to another exchange.
    #[error("the server's SCRAM nonce does not extend the client's")]
    Nonce,
    /// Too few would make the password cheap to guess from the proof; too many would stall the client.
    #[error("the server asks for {0} SCRAM iterations, not {min} to {max}", min = ITERATIONS.start(), max = ITERATIONS.end())]
    Iterations(u32),
}

/// One exchange of a client.
#[derive(Clone, Debug)]
pub struct ScramClient {
    mechanism: Mechanism,
    nonce: String,
    /// The client-first-message-bare.
    bare: String,
    header: &'static str,
    channel_binding: Vec<u8>,
}

impl ScramClient {
    /// `nonce`: printable, without a comma, and never to be guessed or used again.
    #[must_use]
    pub fn new(mechanism: Mechanism, user: &str, nonce: &str) -> Self {
        let name = user.replace('=', "=3D").replace(',', "=2C");
        Self {
            mechanism,
            nonce: nonce.to_owned(),
            bare: format!("n={name},r={nonce}"),
            header: GS2_HEADER,
            channel_binding: Vec::new(),
        }
    }

    /// Binds the exchange to a TLS connection, by the hash of the server's certificate (RFC 5929).
    #[must_use]
    pub fn with_server_end_point(self, certificate_hash: Vec<u8>) -> Self {
        Self { header: GS2_HEADER_WITH_BINDING, channel_binding: certificate_hash, ..self }
    }

    /// The client-first-message.
    #[must_use]
    pub fn client_first(&self) -> String {
        format!("{}{}", self.header, self.bare)
    }

    /// The client-final-message. The password counts as its bytes are, as in Kafka's clients. Takes milliseconds.
    pub fn client_final(&self, password: &[u8], server_first: &[u8]) -> Result<String, InvalidChallenge> {
        self.final_messages(password, server_first, ITERATIONS).map(|(client_final, _)| client_final)
    }

    /// The client-final-message, and the server-final-message that a server with this password's credential returns.
    pub fn final_messages(
        &self,
        password: &[u8],
        server_first: &[u8],
        allowed_iterations: RangeInclusive<u32>,
    ) -> Result<(String, String), InvalidChallenge> {
        let server_first = str::from_utf8(server_first).map_err(|_| InvalidChallenge::Malformed)?;
        let mut attributes = server_first.split(',');
        let [Some(nonce), Some(salt), Some(iterations)] =
            ["r=", "s=", "i="].map(|name| attributes.next()?.strip_prefix(name))
        else {
            return Err(InvalidChallenge::Malformed);
        };
        let salt = BASE64.decode(salt).map_err(|_| InvalidChallenge::Malformed)?;
        let iterations = iterations.parse().map_err(|_| InvalidChallenge::Malformed)?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(InvalidChallenge::Nonce);
        }
        if !allowed_iterations.contains(&iterations) {
            return Err(InvalidChallenge::Iterations(iterations));
        }
        let mechanism = self.mechanism;
        let salted = match mechanism {
            Mechanism::Sha256 => {
                pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password, &salt, iterations).to_vec()
            }
            Mechanism::Sha512 => {
                pbkdf2::pbkdf2_hmac_array::<Sha512, 64>(password, &salt, iterations).to_vec()
            }
        };
        let binding = BASE64.encode([self.header.as_bytes(), &self.channel_binding].concat());
        let without_proof = format!("c={binding},r={nonce}");
        let client_key = mechanism.sign(&salted, "Client Key");
        let auth_message = format!("{},{server_first},{without_proof}", self.bare);
        let signature = mechanism.sign(&mechanism.hash(&client_key), &auth_message);
        let proof: Vec<u8> =
            client_key.iter().zip(signature).map(|(key, signature)| key ^ signature).collect();
        let verifier = mechanism.sign(&mechanism.sign(&salted, "Server Key"), &auth_message);
        Ok((format!("{without_proof},p={}", BASE64.encode(proof)), format!("v={}", BASE64.encode(verifier))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Credential, Greeting};

    #[test]
    fn the_example_of_rfc_7677() {
        let client = ScramClient::new(Mechanism::Sha256, "user", "rOprNGfwEbeRWgbNEkqO");
        assert_eq!(client.client_first(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let server_first = format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        assert_eq!(
            client.client_final(b"pencil", server_first.as_bytes()),
            Ok(format!("c=biws,r={nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="))
        );
    }

    #[test]
    fn the_server_accepts_the_right_password_only() {
        for (password, is_right) in [("pencil", true), ("pen", false)] {
            let client = ScramClient::new(Mechanism::Sha512, "CN=a,O=2C", "ours");
            let first = client.client_first();
            let greeting = Greeting::parse(first.as_bytes()).unwrap();
            assert_eq!(greeting.user(), "CN=a,O=2C");
            let credential = Credential::of_password(Mechanism::Sha512, b"pencil", b"salt").unwrap();
            let (challenge, server_first) = greeting.challenge(credential, "theirs");
            let last = client.client_final(password.as_bytes(), server_first.as_bytes()).unwrap();
            assert_eq!(challenge.check(last.as_bytes()).is_ok(), is_right);
        }
    }

    #[test]
    fn an_invalid_challenge_gets_no_proof() {
        let client = ScramClient::new(Mechanism::Sha256, "user", "ours");
        for (server_first, error) in [
            ("", InvalidChallenge::Malformed),
            ("m=must,r=ours1,s=c2FsdA==,i=4096", InvalidChallenge::Malformed),
            ("r=ours1,s=!,i=4096", InvalidChallenge::Malformed),
            ("r=ours,s=c2FsdA==,i=4096", InvalidChallenge::Nonce),
            ("r=other,s=c2FsdA==,i=4096", InvalidChallenge::Nonce),
            ("r=ours1,s=c2FsdA==,i=1", InvalidChallenge::Iterations(1)),
            ("r=ours1,s=c2FsdA==,i=4000000000", InvalidChallenge::Iterations(4_000_000_000)),
        ] {
            assert_eq!(client.client_final(b"pencil", server_first.as_bytes()), Err(error), "{server_first}");
        }
    }
}
