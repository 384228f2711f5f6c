//! OAUTHBEARER (RFC 7628, KIP-255, KIP-342): the messages around a token. `^A` is the byte 1.
//!
//! ```text
//! client   n,a=USER,^Aauth=Bearer TOKEN^AKEY=VALUE^A^A     Bearer::parse; a=USER and extensions are optional
//! server   (empty)                                         the end, or else:
//! server   {"status":"invalid_token"}                      Bearer::REJECTION
//! client   ^A
//! server   the failure, as the protocol around SASL tells it
//! ```

use std::fmt;

use crate::{AuthScheme, InvalidMessage, exchange::unescape};

const SEPARATOR: char = '\u{1}';
const MALFORMED: InvalidMessage = InvalidMessage::Malformed(Bearer::NAME);

/// A token that nobody has verified yet. `Debug` does not show it.
#[derive(Clone)]
pub struct Bearer {
    token: String,
    acts_as: Option<String>,
}

impl Bearer {
    /// The mechanism's name in SASL.
    pub const NAME: &'static str = "OAUTHBEARER";
    /// The server's answer to a token that it refuses.
    pub const REJECTION: &'static str = r#"{"status":"invalid_token"}"#;
    /// The largest message, in bytes. Tokens that list a user's groups reach tens of kilobytes.
    pub const BYTES_MAX: usize = 64 << 10;

    /// Reads the client's first message. Extensions must be well-formed, and are passed over: nobody has signed them.
    pub fn parse(message: &[u8]) -> Result<Self, InvalidMessage> {
        let text = std::str::from_utf8(message).ok().filter(|text| text.len() <= Self::BYTES_MAX);
        let rest = text.and_then(|text| text.strip_prefix("n,").or_else(|| text.strip_prefix("y,")));
        let (acts_as, pairs) = rest.and_then(|rest| rest.split_once(",\u{1}")).ok_or(MALFORMED)?;
        let acts_as = match acts_as {
            "" | "a=" => None,
            named => Some(named.strip_prefix("a=").and_then(unescape).ok_or(MALFORMED)?),
        };
        let mut authorization = None;
        for pair in pairs.strip_suffix("\u{1}\u{1}").ok_or(MALFORMED)?.split(SEPARATOR) {
            let (key, value) = pair.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or(MALFORMED)?;
            if key == "auth" && authorization.replace(value).is_some() {
                return Err(MALFORMED);
            }
        }
        Ok(Self { acts_as, ..Self::parse_header(authorization.ok_or(MALFORMED)?)? })
    }

    /// Reads HTTP's `Bearer TOKEN` (RFC 6750).
    pub fn parse_header(authorization: &str) -> Result<Self, InvalidMessage> {
        let (_, token) = authorization.split_once(' ').ok_or(MALFORMED)?;
        let token = token.trim_start_matches(' ');
        if AuthScheme::of(authorization) != Some(AuthScheme::Bearer)
            || !(1..=Self::BYTES_MAX).contains(&token.len())
            || !token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte))
        {
            return Err(MALFORMED);
        }
        Ok(Self { token: token.to_owned(), acts_as: None })
    }

    /// The token: a secret.
    #[must_use]
    pub fn token(&self) -> &str {
        &self.token
    }

    /// Checks the authorization id, if the client gave one, against the user that the verified token names.
    pub fn check_identity(&self, user: &str) -> Result<(), InvalidMessage> {
        match &self.acts_as {
            Some(other) if other != user => Err(InvalidMessage::AnotherIdentity),
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bearer").field("acts_as", &self.acts_as).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(message: &str) -> Result<Bearer, InvalidMessage> {
        Bearer::parse(message.replace('|', "\u{1}").as_bytes())
    }

    #[test]
    fn messages() {
        for good in [
            "n,,|auth=Bearer a.b.c||",
            "y,a=,|auth=bearer  a.b.c|logicalCluster=lkc-1|empty=||",
            "n,a=bob,|host=example.org|port=9092|auth=Bearer a.b.c||",
        ] {
            let bearer = parse(good).unwrap();
            assert_eq!((bearer.token(), bearer.check_identity("bob")), ("a.b.c", Ok(())), "{good}");
            assert!(!format!("{bearer:?}").contains("a.b.c"));
        }
        for bad in [
            "",
            "|",
            "n,,||",
            "n,,|auth=Bearer a.b.c|",
            "n,,|auth=Bearer a.b.c|||",
            "n,,|auth=Bearer ||",
            "n,,|auth=Basic a.b.c||",
            "n,,|auth=Bearer a b||",
            "n,,|auth=Bearer a|auth=Bearer b||",
            "n,,|auth=Bearer a|extension||",
            "n,,|host=example.org||",
            "n,bob,|auth=Bearer a||",
            "p=tls-unique,,|auth=Bearer a||",
            &format!("n,,|auth=Bearer {}||", "a".repeat(Bearer::BYTES_MAX)),
        ] {
            assert_eq!(parse(bad).unwrap_err(), MALFORMED, "{bad:.60}");
        }
    }

    #[test]
    fn nobody_acts_as_another_user() {
        let bearer = parse("n,a=CN=3Dbob=2CO=3Dx,|auth=Bearer a||").unwrap();
        assert_eq!(bearer.check_identity("CN=bob,O=x"), Ok(()));
        assert_eq!(bearer.check_identity("bob"), Err(InvalidMessage::AnotherIdentity));
    }
}
