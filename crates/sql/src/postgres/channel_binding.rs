//! The hash of a server's certificate that binds a SCRAM login to its TLS connection.

use der::{Decode as _, Reader as _, SliceReader, asn1::AnyRef};
use sha2::{Digest as _, Sha224, Sha256, Sha384, Sha512};

/// `tls-server-end-point` (RFC 5929): the certificate, hashed as in its own signature, but with SHA-256 in place of MD5 and SHA-1.
pub(super) fn channel_binding(certificate: &[u8]) -> Option<Vec<u8>> {
    /// The object identifier 1.2.840.113549.1.1.
    const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
    /// The object identifier 1.2.840.10045.4.3.
    const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3];
    let mut fields = SliceReader::new(AnyRef::from_der(certificate).ok()?.value()).ok()?;
    let (_signed, algorithm): (AnyRef<'_>, AnyRef<'_>) = (fields.decode().ok()?, fields.decode().ok()?);
    let identifier: AnyRef<'_> = SliceReader::new(algorithm.value()).ok()?.decode().ok()?;
    match identifier.value().split_last()? {
        (14, RSA) | (1, ECDSA) => Some(Sha224::digest(certificate).to_vec()),
        (4 | 5 | 11, RSA) | (2, ECDSA) => Some(Sha256::digest(certificate).to_vec()),
        (12, RSA) | (3, ECDSA) => Some(Sha384::digest(certificate).to_vec()),
        (13, RSA) | (4, ECDSA) => Some(Sha512::digest(certificate).to_vec()),
        _ => None,
    }
}
