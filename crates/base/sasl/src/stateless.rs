//! SCRAM without a connection, for gRPC: the server remembers nothing between the two steps.
//!
//! The server's nonce is `~grpc~EXPIRY~RANDOM`, and the client repeats both its messages with each call, so any node with the stored keys
//! verifies them. Until the expiry they are as good as a bearer token. The proof covers the nonce, so only who knows the password can move
//! the expiry, and no proof that was overheard on a Kafka connection fits.

use semel_model::{Millis, Timestamp};

use crate::{Credential, Denied, Greeting, exchange::attributes};

/// How long a pair of messages counts.
pub const LIFETIME: Millis = Millis(60 * 60 * 1000);
/// By how much the clock of the node that gave the challenge may be ahead.
const CLOCK_SKEW: Millis = Millis(15 * 60 * 1000);
const MARK: &str = "~grpc~";

/// Why a pair of messages does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It would not on a connection either.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The client must ask for a new challenge.
    #[error("the SCRAM challenge has expired")]
    Expired,
}

/// The server-first-message, good for [`LIFETIME`] from `now`.
#[must_use]
pub fn challenge(greeting: Greeting<'_>, credential: Credential, now: Timestamp, random: u128) -> String {
    greeting.challenge(credential, &format!("{MARK}{}~{random:032x}", now.plus(LIFETIME).0)).1
}

/// Verifies the client-final-message.
pub fn check(
    greeting: Greeting<'_>,
    credential: Credential,
    last: &[u8],
    now: Timestamp,
) -> Result<(), Error> {
    let text = std::str::from_utf8(last).map_err(|_| Denied::Malformed)?;
    let [_, nonce] = attributes(text, ["c=", "r="])?;
    let ours = nonce.strip_prefix(greeting.nonce).ok_or(Denied::Malformed)?;
    let expiry = ours.strip_prefix(MARK).and_then(|rest| rest.split_once('~')?.0.parse().ok());
    let expiry = Timestamp(expiry.ok_or(Denied::Malformed)?);
    if expiry <= now || expiry > now.plus(LIFETIME).plus(CLOCK_SKEW) {
        return Err(Error::Expired);
    }
    greeting.challenge(credential, ours).0.check(last)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};

    use super::*;
    use crate::Mechanism::Sha256;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    fn greeting() -> Greeting<'static> {
        Greeting::parse(b"n,,n=bob,r=mine").unwrap()
    }

    fn credential() -> Credential {
        Credential::of_salted(Sha256, b"salted", b"salt", 4096).unwrap()
    }

    fn prove(salted: &[u8], server_first: &str) -> String {
        let signed = format!("c=biws,{}", server_first.split(',').next().unwrap());
        let key = Sha256.sign(salted, "Client Key");
        let signature = Sha256.sign(&Sha256.hash(&key), &format!("n=bob,r=mine,{server_first},{signed}"));
        let proof: Vec<u8> = key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        format!("{signed},p={}", BASE64.encode(proof))
    }

    #[test]
    fn a_proof_counts_for_its_lifetime_only() {
        let checked = |last: &str, now| check(greeting(), credential(), last.as_bytes(), now);
        let server_first = challenge(greeting(), credential(), NOW, 7);
        let last = prove(b"salted", &server_first);
        assert_eq!(checked(&last, NOW), Ok(()));
        assert_eq!(checked(&last, NOW.plus(Millis(LIFETIME.0 - 1))), Ok(()));
        assert_eq!(checked(&last, NOW.plus(LIFETIME)), Err(Error::Expired));
        assert_eq!(checked(&last, NOW.plus(Millis(-LIFETIME.0))), Err(Error::Expired));
        assert_eq!(checked(&prove(b"guess", &server_first), NOW), Err(Denied::Credentials.into()));
        let prolonged = last.replace("1800003600000", "1800003600001");
        assert_eq!(checked(&prolonged, NOW), Err(Denied::Credentials.into()));
    }

    #[test]
    fn a_proof_of_a_connection_does_not_count() {
        let last = prove(b"salted", &greeting().challenge(credential(), &format!("{:032x}", 7)).1);
        assert_eq!(check(greeting(), credential(), last.as_bytes(), NOW), Err(Denied::Malformed.into()));
    }
}
