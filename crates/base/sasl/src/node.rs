//! The secret that a cluster's nodes share, and the header by which a caller proves that it has it.
//!
//! ```text
//! semel-node: SECONDS.hex(HMAC-SHA256(secret, "semel-node SECONDS"))
//! ```
//!
//! The secret never travels. Without TLS, whoever reads a header can repeat it until it is too old.

use std::fmt;

use hmac::{Hmac, KeyInit as _, Mac as _};
use semel_model::Timestamp;
use sha2::Sha256;
use subtle::ConstantTimeEq as _;

/// The name of the gRPC header.
pub const HEADER: &str = "semel-node";

/// By how much the time in a header may differ from the receiver's, inclusive.
const SKEW_SECONDS_MAX: u64 = 15 * 60;
const SECRET_BYTES_MIN: usize = 16;
/// Each is tried for each call.
const SECRETS_MAX: usize = 8;

/// The secrets of a file: the first is used and all are accepted, so that one can be replaced while nodes run.
#[derive(Clone)]
pub struct Secrets {
    used: Hmac<Sha256>,
    also_accepted: Vec<Hmac<Sha256>>,
}

/// What a proof grants. One that was made for one purpose is refused for the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// All that a node may do.
    Node,
    /// Reading schemas from a registry, which may be another vendor's.
    SchemaReader,
}

impl Purpose {
    /// The header's `SECONDS`. The released format has no field for the purpose, so their sign encodes it.
    const fn seconds(self, now: Timestamp) -> i64 {
        match self {
            Self::Node => now.0.div_euclid(1000),
            Self::SchemaReader => (-now.0).div_euclid(1000),
        }
    }
}

/// Why a file is no list of secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidSecrets {
    /// It has blank lines only.
    #[error("it has no secret: generate one with `openssl rand -hex 32`")]
    Empty,
    /// The secret on this line, counted from 1, could be guessed.
    #[error(
        "line {0} has fewer than {SECRET_BYTES_MIN} bytes: generate a secret with `openssl rand -hex 32`"
    )]
    Short(usize),
    /// It is probably another file.
    #[error("it has more than {SECRETS_MAX} secrets")]
    TooMany,
}

impl Secrets {
    /// Parses one secret per line, in UTF-8, UTF-16 with a byte order mark, or binary. Blank lines and surrounding white space
    /// are ignored.
    pub fn parse(file: &[u8]) -> Result<Self, InvalidSecrets> {
        let text = semel_model::input::decode(file);
        let mut secrets = lines(text.as_ref().map_or(file, String::as_bytes))?;
        // Nodes of 0.1.3 sign with the bytes of a UTF-16 file as they are.
        let raw = lines(file).ok().filter(|raw| *raw != secrets);
        secrets.extend(raw.into_iter().flatten());
        let undecoded: Vec<_> = secrets.iter().flat_map(|secret| undecoded_utf16(secret)).collect();
        secrets.extend(undecoded.iter().map(Vec::as_slice));
        let mut keys = secrets.into_iter().filter_map(|secret| Hmac::new_from_slice(secret).ok());
        Ok(Self { used: keys.next().ok_or(InvalidSecrets::Empty)?, also_accepted: keys.collect() })
    }

    /// The header's value for a call at `now`.
    #[must_use]
    pub fn prove(&self, purpose: Purpose, now: Timestamp) -> String {
        sign(&self.used, purpose.seconds(now))
    }

    /// Whether a header was made for `purpose` with one of the secrets, within 15 minutes of `now` either way.
    #[must_use]
    pub fn verify(&self, purpose: Purpose, header: &str, now: Timestamp) -> bool {
        let seconds = header.split_once('.').and_then(|(seconds, _)| seconds.parse::<i64>().ok());
        let is_recent = |seconds: &i64| seconds.abs_diff(purpose.seconds(now)) <= SKEW_SECONDS_MAX;
        let Some(seconds) = seconds.filter(is_recent) else { return false };
        let mut keys = std::iter::once(&self.used).chain(&self.also_accepted);
        // Stopping early reveals which key matched only to a caller who already has a valid header.
        keys.any(|key| sign(key, seconds).as_bytes().ct_eq(header.as_bytes()).into())
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets").finish_non_exhaustive()
    }
}

fn lines(file: &[u8]) -> Result<Vec<&[u8]>, InvalidSecrets> {
    let file = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file);
    let mut secrets = Vec::new();
    for (line, number) in file.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).zip(1..) {
        match line.len() {
            0 => {}
            _ if secrets.len() == SECRETS_MAX => return Err(InvalidSecrets::TooMany),
            1..SECRET_BYTES_MIN => return Err(InvalidSecrets::Short(number)),
            _ => secrets.push(line),
        }
    }
    if secrets.is_empty() { Err(InvalidSecrets::Empty) } else { Ok(secrets) }
}

/// The keys that a node of 0.1.3 signs with if its copy of `secret` is in a UTF-16 file.
fn undecoded_utf16(secret: &[u8]) -> Vec<Vec<u8>> {
    let Ok(secret) = str::from_utf8(secret) else { return Vec::new() };
    let mut keys = Vec::new();
    for line_end in ["", "\r"] {
        let line = format!("\u{feff}{secret}{line_end}");
        let little_endian = line.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big_endian: Vec<u8> = line.encode_utf16().flat_map(u16::to_be_bytes).collect();
        // The first byte of a big-endian line feed stays on the line.
        keys.extend([little_endian, [big_endian.as_slice(), &[0]].concat(), big_endian]);
    }
    keys
}

fn sign(key: &Hmac<Sha256>, seconds: i64) -> String {
    let tag = key.clone().chain_update(format!("{HEADER} {seconds}")).finalize().into_bytes();
    format!("{seconds}.{}", hex::encode(tag))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_999);

    fn secrets(file: &str) -> Secrets {
        Secrets::parse(file.as_bytes()).unwrap()
    }

    #[test]
    fn the_header_is_what_openssl_computes() {
        let expected = "1800000000.dbc0b814d6f521966eb6b64fdd478667b811c8cec0b3e2289520cbd578822c7a";
        assert_eq!(secrets("\u{feff}\r\n 0123456789abcdef \r\n").prove(Purpose::Node, NOW), expected);
    }

    #[test]
    fn a_proof_counts_only_for_its_purpose() {
        let secrets = secrets("0123456789abcdef");
        let purposes = [Purpose::Node, Purpose::SchemaReader];
        let proofs = purposes.map(|purpose| secrets.prove(purpose, NOW));
        assert_eq!(proofs[1], "-1800000001.a8ecc1d23aa936599d848ee5cccbf56e6a2c0efbf2a6751e004571b5a84602f8");
        let accepted = proofs.map(|proof| purposes.map(|purpose| secrets.verify(purpose, &proof, NOW)));
        assert_eq!(accepted, [[true, false], [false, true]]);
    }

    #[test]
    fn the_first_secret_is_used_and_all_are_accepted() {
        let (old, new) = (secrets("old old old old old"), secrets("new new new new new"));
        let both = secrets("new new new new new\nold old old old old");
        assert!(
            both.verify(Purpose::Node, &old.prove(Purpose::Node, NOW), NOW)
                && both.verify(Purpose::Node, &new.prove(Purpose::Node, NOW), NOW)
        );
        assert!(
            new.verify(Purpose::Node, &both.prove(Purpose::Node, NOW), NOW)
                && !old.verify(Purpose::Node, &both.prove(Purpose::Node, NOW), NOW)
        );
    }

    #[test]
    fn a_header_counts_whole_and_for_a_quarter_of_an_hour() {
        let secrets = secrets("0123456789abcdef");
        let proof = secrets.prove(Purpose::Node, NOW);
        let accepted = [-901, -900, 900, 901]
            .map(|seconds| secrets.verify(Purpose::Node, &proof, Timestamp(NOW.0 + seconds * 1000)));
        assert_eq!(accepted, [false, true, true, false]);
        assert!((0..proof.len()).all(|length| !secrets.verify(Purpose::Node, &proof[..length], NOW)));
        assert!(!secrets.verify(Purpose::Node, &proof.replace("1800000000", "1800000001"), NOW));
        assert!(!secrets.verify(Purpose::Node, &format!("{}.00", i64::MIN), NOW));
    }

    #[test]
    fn utf16_files_match_utf8_files_and_earlier_releases() {
        let secret = "0123456789abcdef".repeat(4);
        let clean = secrets(&secret);
        for end in ["", "\n", "\r\n", "\r\n  \r\n", "\r\nthe previous secret"] {
            for unit in [u16::to_le_bytes, u16::to_be_bytes] {
                let file: Vec<u8> = format!("\u{feff}{secret}{end}").encode_utf16().flat_map(unit).collect();
                let wide = Secrets::parse(&file).unwrap();
                assert!(
                    clean.verify(Purpose::Node, &wide.prove(Purpose::Node, NOW), NOW)
                        && wide.verify(Purpose::Node, &clean.prove(Purpose::Node, NOW), NOW),
                    "{end:?}"
                );
                if end.is_empty() {
                    let earlier = sign(&Hmac::new_from_slice(&file).unwrap(), NOW.0 / 1000);
                    assert!([&clean, &wide].iter().all(|own| own.verify(Purpose::Node, &earlier, NOW)));
                }
            }
        }
        assert!(Secrets::parse(&[0xff; 32]).is_ok());
    }

    #[test]
    fn weak_files_are_refused() {
        let refusal = |file: &str| Secrets::parse(file.as_bytes()).err();
        assert_eq!(refusal(" \n\n"), Some(InvalidSecrets::Empty));
        assert_eq!(refusal("0123456789abcdef\n\n0123456789abcde"), Some(InvalidSecrets::Short(3)));
        assert_eq!(refusal(&"0123456789abcdef\n".repeat(8)), None);
        assert_eq!(refusal(&"0123456789abcdef\n".repeat(9)), Some(InvalidSecrets::TooMany));
    }
}
