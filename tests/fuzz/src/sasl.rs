//! What a stranger may send.

use semel_sasl::{Credential, Greeting, Mechanism};

/// A client's two messages of SCRAM, a line each; and all of it as a stored credential. Nobody gets in by guessing.
pub fn scram(bytes: &[u8]) {
    let _ = Credential::parse(Mechanism::Sha256, &String::from_utf8_lossy(bytes));
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let Some(Ok(greeting)) = lines.next().map(Greeting::parse) else { return };
    let known = Credential::of_salted(Mechanism::Sha256, b"salted", b"salt", 4096).unwrap();
    let (challenge, _) = greeting.challenge(known, "ours");
    assert!(challenge.check(lines.next().unwrap_or_default()).is_err());
}
