//! PLAIN (RFC 4616): `AUTHZID NUL USER NUL PASSWORD`, checked against the keys that SCRAM stores.

use std::fmt;

use crate::{Credential, Mechanism};

/// Longer passwords and names are refused unread, in bytes.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// A message of PLAIN or OAUTHBEARER that is refused whatever its secret: Kafka's `SASL_AUTHENTICATION_FAILED`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMessage {
    /// It breaks the grammar of this mechanism, or is too large.
    #[error("malformed {0} message")]
    Malformed(&'static str),
    /// The client wants to act as another user.
    #[error("the authorization id is not the user's name")]
    AnotherIdentity,
}

/// A user's name and password. `Debug` shows the name only.
#[derive(Clone)]
pub struct Plain {
    user: String,
    password: Vec<u8>,
}

impl Plain {
    /// The mechanism's name in SASL.
    pub const NAME: &'static str = "PLAIN";

    /// Reads the client's one message.
    pub fn parse(message: &[u8]) -> Result<Self, InvalidMessage> {
        let mut parts = message.split(|byte| *byte == 0);
        let [Some(acts_as), Some(user), Some(password), None] = [(); 4].map(|()| parts.next()) else {
            return Err(InvalidMessage::Malformed(Self::NAME));
        };
        if !acts_as.is_empty() && acts_as != user {
            return Err(InvalidMessage::AnotherIdentity);
        }
        Self::new(user, password)
    }

    /// Reads HTTP's `USER:PASSWORD` (RFC 7617), decoded from base64.
    pub fn parse_basic(pair: &[u8]) -> Result<Self, InvalidMessage> {
        let colon =
            pair.iter().position(|byte| *byte == b':').ok_or(InvalidMessage::Malformed(Self::NAME))?;
        Self::new(&pair[..colon], &pair[colon + 1..])
    }

    /// Who the client says it is.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Whether the password is that of one of the credentials which `stored` gives. Takes milliseconds.
    ///
    /// It is hashed for every mechanism, against a decoy where there is no credential, so the time does not tell whether a user exists.
    #[must_use]
    pub fn matches(&self, stored: impl Fn(Mechanism) -> Option<Credential>) -> bool {
        Mechanism::ALL.into_iter().fold(false, |is_matched, mechanism| {
            let credential =
                stored(mechanism).unwrap_or_else(|| Credential::decoy(mechanism, &[], &self.user));
            is_matched | credential.is_of_password(&self.password)
        })
    }

    /// A quick hash of the password, by which a server recognises one that it has verified. `key` must be its secret.
    #[must_use]
    pub fn digest(&self, key: &str) -> Vec<u8> {
        Mechanism::ALL[0].sign(&self.password, key)
    }

    fn new(user: &[u8], password: &[u8]) -> Result<Self, InvalidMessage> {
        let fits =
            !user.is_empty() && !password.is_empty() && user.len() + password.len() <= MESSAGE_BYTES_MAX;
        let user =
            std::str::from_utf8(user).ok().filter(|_| fits).ok_or(InvalidMessage::Malformed(Self::NAME))?;
        Ok(Self { user: user.to_owned(), password: password.to_vec() })
    }
}

impl fmt::Debug for Plain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plain").field("user", &self.user).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages() {
        let malformed = Err(InvalidMessage::Malformed("PLAIN"));
        for (message, read) in [
            ("\0tim\0secret", Ok(("tim", "secret"))),
            ("tim\0tim\0a:b", Ok(("tim", "a:b"))),
            ("root\0tim\0secret", Err(InvalidMessage::AnotherIdentity)),
            ("\0tim\0", malformed),
            ("\0\0secret", malformed),
            ("tim\0secret", malformed),
            ("\0tim\0secret\0", malformed),
            (&format!("\0tim\0{}", "x".repeat(MESSAGE_BYTES_MAX)), malformed),
        ] {
            let plain = Plain::parse(message.as_bytes()).map(|plain| (plain.user, plain.password));
            assert_eq!(plain, read.map(|(user, password)| (user.into(), password.into())), "{message:?}");
        }
        let basic = Plain::parse_basic(b"tim:a:b").unwrap();
        assert_eq!((basic.user(), &basic.password[..]), ("tim", &b"a:b"[..]));
        assert!(!format!("{basic:?}").contains("a:b"));
    }

    #[test]
    fn a_password_matches_either_credential_and_no_decoy() {
        let [right, wrong] =
            [b"\0tim\0pencil", b"\0tim\0pencia"].map(|message| Plain::parse(message).unwrap());
        for only in Mechanism::ALL {
            let credential = Credential::of_password(only, b"pencil", b"salt").unwrap();
            let stored = |mechanism| (mechanism == only).then(|| credential.clone());
            assert!(right.matches(stored));
            assert!(!wrong.matches(stored));
        }
        assert!(!right.matches(|_| None));
    }
}
