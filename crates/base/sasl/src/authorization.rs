//! The `Authorization` header of HTTP and gRPC requests.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};

use crate::{Bearer, Greeting, InvalidMessage, Mechanism, Plain};

/// The header's first word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthScheme {
    /// A user and a password.
    Basic,
    /// A token.
    Bearer,
    /// A SCRAM proof.
    Scram(Mechanism),
}

/// A parsed header, not verified yet. Without `Debug`: a SCRAM proof can be replayed.
pub enum Authorization {
    /// `Basic base64(USER:PASSWORD)` (RFC 7617).
    Basic(Plain),
    /// `Bearer TOKEN` (RFC 6750).
    Bearer(Bearer),
    /// `MECHANISM base64(client-first-message) base64(client-final-message)`; see [`stateless`](crate::stateless).
    Scram {
        /// The hash function.
        mechanism: Mechanism,
        /// The client's first message.
        client_first: Vec<u8>,
        /// The client's final message, with its proof.
        client_final: Vec<u8>,
    },
}

/// Why a header cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidAuthorization {
    /// The scheme is unknown, or a word is missing or not base64.
    Malformed,
    /// The user name, the password or the token is malformed.
    Message(InvalidMessage),
}

impl AuthScheme {
    /// The scheme of a header, in any case. It does not read the secret.
    #[must_use]
    pub fn of(header: &str) -> Option<Self> {
        let word = header.split(' ').next()?;
        let scram = Mechanism::ALL.map(|mechanism| (mechanism.name(), Self::Scram(mechanism)));
        let mut schemes = [("Basic", Self::Basic), ("Bearer", Self::Bearer)].into_iter().chain(scram);
        schemes.find(|(name, _)| name.eq_ignore_ascii_case(word)).map(|(_, scheme)| scheme)
    }

    /// The name of the corresponding SASL mechanism.
    #[must_use]
    pub fn mechanism(self) -> &'static str {
        match self {
            Self::Basic => Plain::NAME,
            Self::Bearer => Bearer::NAME,
            Self::Scram(mechanism) => mechanism.name(),
        }
    }
}

impl Authorization {
    /// Parses the header's value.
    pub fn parse(header: &str) -> Result<Self, InvalidAuthorization> {
        use InvalidAuthorization::{Malformed, Message};
        let (_, rest) = header.split_once(' ').ok_or(Malformed)?;
        let decode = |text: &str| BASE64.decode(text.trim()).map_err(|_| Malformed);
        match AuthScheme::of(header).ok_or(Malformed)? {
            AuthScheme::Basic => Plain::parse_basic(&decode(rest)?).map(Self::Basic).map_err(Message),
            AuthScheme::Bearer => Bearer::parse_header(header).map(Self::Bearer).map_err(Message),
            AuthScheme::Scram(mechanism) => {
                let (first, last) = rest.split_once(' ').ok_or(Malformed)?;
                Ok(Self::Scram { mechanism, client_first: decode(first)?, client_final: decode(last)? })
            }
        }
    }

    /// The user whose password it claims to prove.
    #[must_use]
    pub fn claimed_user(&self) -> Option<String> {
        match self {
            Self::Basic(plain) => Some(plain.user().to_owned()),
            Self::Bearer(_) => None,
            Self::Scram { client_first, .. } => Some(Greeting::parse(client_first).ok()?.user().to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{InvalidAuthorization::*, *};

    #[test]
    fn headers() {
        for (header, mechanism, user) in [
            ("basic  YTpi", Some("PLAIN"), Ok(Some("a"))),
            ("Basic YQ==", Some("PLAIN"), Err(Message(InvalidMessage::Malformed("PLAIN")))),
            ("Basic a:b", Some("PLAIN"), Err(Malformed)),
            ("BEARER a.b.c", Some("OAUTHBEARER"), Ok(None)),
            ("scram-sha-512 biwsbj1hLHI9eA== YQ==", Some("SCRAM-SHA-512"), Ok(Some("a"))),
            ("SCRAM-SHA-256 YQ==", Some("SCRAM-SHA-256"), Err(Malformed)),
            ("Negotiate YTpi", None, Err(Malformed)),
        ] {
            assert_eq!(AuthScheme::of(header).map(AuthScheme::mechanism), mechanism, "{header}");
            let claimed = Authorization::parse(header).map(|parsed| parsed.claimed_user());
            assert_eq!(claimed, user.map(|user| user.map(str::to_owned)), "{header}");
        }
    }
}
