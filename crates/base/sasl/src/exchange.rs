//! The server's side of the four messages.
//!
//! ```text
//! client   n,,n=USER,r=NONCE                    Greeting::parse
//! server   r=NONCE+OURS,s=SALT,i=ITERATIONS     Greeting::challenge
//! client   c=biws,r=NONCE+OURS,p=PROOF          Challenge::check
//! server   v=SIGNATURE
//! ```

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use subtle::ConstantTimeEq as _;

use crate::credential::Credential;

/// Why a client is not let in: Kafka's `SASL_AUTHENTICATION_FAILED`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// It is no message of SCRAM, or not the one that is due.
    #[error("malformed SCRAM message")]
    Malformed,
    /// It wants to act as another user.
    #[error("the authorization id is not the user's name")]
    AnotherIdentity,
    /// No such user, or another password.
    #[error("invalid credentials")]
    Credentials,
}

/// A client's first message.
#[derive(Clone, Debug)]
pub struct Greeting<'a> {
    /// Up to the second comma: it is repeated under the proof.
    header: &'a str,
    bare: &'a str,
    user: String,
    pub(crate) nonce: &'a str,
}

impl<'a> Greeting<'a> {
    /// Errors: [`Denied::Malformed`], also for channel binding, which isn't offered; [`Denied::AnotherIdentity`].
    pub fn parse(message: &'a [u8]) -> Result<Self, Denied> {
        let text = std::str::from_utf8(message).map_err(|_| Denied::Malformed)?;
        let rest = text.strip_prefix("n,").or_else(|| text.strip_prefix("y,"));
        let (acts_as, bare) = rest.and_then(|rest| rest.split_once(',')).ok_or(Denied::Malformed)?;
        let [name, nonce] = attributes(bare, ["n=", "r="])?;
        if !acts_as.is_empty() && acts_as.strip_prefix("a=") != Some(name) {
            return Err(Denied::AnotherIdentity);
        }
        let user = unescape(name).ok_or(Denied::Malformed)?;
        Ok(Self { header: &text[..text.len() - bare.len()], bare, user, nonce })
    }

    /// Who the client says it is.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// What is waited for now, and the answer. `nonce`: printable, without a comma, and never to be guessed or used again.
    #[must_use]
    pub fn challenge(self, credential: Credential, nonce: &str) -> (Challenge, String) {
        let nonce = format!("{}{nonce}", self.nonce);
        let answer = format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
        let said = format!("{},{answer}", self.bare);
        (Challenge { credential, binding: BASE64.encode(self.header), nonce, said }, answer)
    }
}

/// A client owes its proof.
#[derive(Debug)]
pub struct Challenge {
    credential: Credential,
    binding: String,
    nonce: String,
    /// By both, so far.
    said: String,
}

impl Challenge {
    /// Checks the client's last message, and gives the server's own proof.
    ///
    /// Errors: [`Denied::Malformed`], [`Denied::Credentials`].
    pub fn check(self, message: &[u8]) -> Result<String, Denied> {
        let text = std::str::from_utf8(message).map_err(|_| Denied::Malformed)?;
        let (signed, proof) = text.rsplit_once(",p=").ok_or(Denied::Malformed)?;
        let [binding, nonce] = attributes(signed, ["c=", "r="])?;
        let proof = BASE64.decode(proof).map_err(|_| Denied::Malformed)?;
        let Credential { mechanism, stored_key, server_key, .. } = &self.credential;
        // librdkafka before 2.6.1 puts its own nonce in front once more.
        if binding != self.binding || !nonce.ends_with(&self.nonce) || proof.len() != stored_key.len() {
            return Err(Denied::Malformed);
        }
        let said = format!("{},{signed}", self.said);
        let client_key: Vec<u8> =
            mechanism.sign(stored_key, &said).iter().zip(proof).map(|(a, b)| a ^ b).collect();
        if !bool::from(mechanism.hash(&client_key).ct_eq(stored_key)) {
            return Err(Denied::Credentials);
        }
        Ok(format!("v={}", BASE64.encode(mechanism.sign(server_key, &said))))
    }
}

/// Reads a `saslname`, in which `=2C` is a comma and `=3D` an equals sign.
pub(crate) fn unescape(name: &str) -> Option<String> {
    let is_valid = name.split('=').skip(1).all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    is_valid.then(|| name.replace("=2C", ",").replace("=3D", "="))
}

/// The values of the first two attributes, which must be these. Extensions behind them are passed over.
pub(crate) fn attributes<'a>(text: &'a str, names: [&str; 2]) -> Result<[&'a str; 2], Denied> {
    let mut all = text.split(',');
    match names.map(|name| all.next()?.strip_prefix(name).filter(|value| !value.is_empty())) {
        [Some(first), Some(second)] => Ok([first, second]),
        _ => Err(Denied::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use proptest::prelude::*;

    use super::*;
    use crate::Mechanism;

    // The example of RFC 7677, section 3.
    const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const OURS: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const LAST: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                        p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    static PENCIL: LazyLock<Credential> = LazyLock::new(|| credential("pencil"));

    fn credential(password: &str) -> Credential {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        Credential::of_password(Mechanism::Sha256, password.as_bytes(), &salt).unwrap()
    }

    fn exchange(credential: &Credential, first: &[u8], ours: &str, last: &[u8]) -> Result<String, Denied> {
        Greeting::parse(first)?.challenge(credential.clone(), ours).0.check(last)
    }

    #[test]
    fn a_proof_is_good_for_one_password_and_one_nonce() {
        let tried =
            |credential: &Credential, ours| exchange(credential, FIRST.as_bytes(), ours, LAST.as_bytes());
        assert_eq!(tried(&PENCIL, OURS).unwrap(), "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(tried(&credential("pen"), OURS), Err(Denied::Credentials));
        assert_eq!(tried(&PENCIL, "another"), Err(Denied::Malformed));
    }

    #[test]
    fn greetings() {
        for (message, user) in [
            ("n,a=bob,n=bob,r=x,more=1", Ok("bob")),
            ("y,,n=a=2Cb=3D2C,r=x", Ok("a,b=2C")),
            ("n,a=root,n=bob,r=x", Err(Denied::AnotherIdentity)),
            ("n,,n=a=b,r=x", Err(Denied::Malformed)),
            ("n,,m=must,n=bob,r=x", Err(Denied::Malformed)),
            ("p=tls-unique,,n=bob,r=x", Err(Denied::Malformed)),
            ("n,,n=bob,r=", Err(Denied::Malformed)),
            ("", Err(Denied::Malformed)),
        ] {
            let read = Greeting::parse(message.as_bytes()).map(|greeting| greeting.user);
            assert_eq!(read, user.map(str::to_owned), "{message}");
        }
    }

    proptest! {
        #[test]
        fn no_changed_byte_goes_unnoticed(at in 0..FIRST.len() + LAST.len(), flipped in 1..=255_u8) {
            let mut both = [FIRST, LAST].concat().into_bytes();
            both[at] ^= flipped;
            let (first, last) = both.split_at(FIRST.len());
            prop_assert!(exchange(&PENCIL, first, OURS, last).is_err());
        }
    }
}
