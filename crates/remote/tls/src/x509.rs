//! The fields of a certificate that rustls does not expose.

use std::time::Duration;

use der::{
    Decode as _, Reader as _, SliceReader, Tag, Tagged as _,
    asn1::{AnyRef, BitStringRef, GeneralizedTime, UtcTime},
};

/// Names, keys and algorithms are the contents of their sequences.
pub(crate) struct Certificate<'a> {
    pub(crate) is_version_1: bool,
    pub(crate) issuer: &'a [u8],
    pub(crate) subject: &'a [u8],
    /// Since the Unix epoch.
    pub(crate) not_before: Duration,
    pub(crate) not_after: Duration,
    pub(crate) key: &'a [u8],
    /// What the issuer has signed.
    pub(crate) signed: &'a [u8],
    pub(crate) algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
}

impl<'a> Certificate<'a> {
    /// RFC 5280, 4.1: `[0] version` (optional), serial number, signature algorithm, issuer, validity, subject, key.
    pub(crate) fn parse(certificate: &'a [u8]) -> der::Result<Self> {
        let mut parts = SliceReader::new(AnyRef::from_der(certificate)?.value())?;
        let signed = parts.tlv_bytes()?;
        let (_algorithm, signature) = (parts.decode::<AnyRef<'_>>()?, parts.decode::<BitStringRef<'_>>()?);
        let mut fields = SliceReader::new(AnyRef::from_der(signed)?.value())?;
        let mut next = || fields.decode::<AnyRef<'a>>();
        let is_version_1 = !next()?.tag().is_context_specific();
        if !is_version_1 {
            next()?;
        }
        let (algorithm, issuer, validity, subject, key) = (next()?, next()?, next()?, next()?, next()?);
        let mut times = SliceReader::new(validity.value())?;
        // The types of `der` begin in 1970, and some certificates earlier.
        let not_before = time(times.decode()?).unwrap_or_default();
        Ok(Self {
            is_version_1,
            issuer: issuer.value(),
            subject: subject.value(),
            not_before,
            not_after: time(times.decode()?)?,
            key: key.value(),
            signed,
            algorithm: algorithm.value(),
            signature: signature.raw_bytes(),
        })
    }
}

fn time(value: AnyRef<'_>) -> der::Result<Duration> {
    Ok(match value.tag() {
        Tag::UtcTime => value.decode_as::<UtcTime>()?.to_unix_duration(),
        _ => value.decode_as::<GeneralizedTime>()?.to_unix_duration(),
    })
}
