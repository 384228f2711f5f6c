//! Certificates that Java accepts and rustls does not: those of version 1, and those that name their host only as their common name.

use der::{
    Reader as _, SliceReader,
    asn1::{AnyRef, BitStringRef},
};
use rustls::{
    CertificateError, DigitallySignedStruct, Error,
    client::danger::HandshakeSignatureValid,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime},
};

use crate::{subject::common_name, x509::Certificate};

impl<'a> Certificate<'a> {
    pub(crate) fn of_version_1(certificate: &'a [u8]) -> Option<Self> {
        Self::parse(certificate).ok().filter(|parsed| parsed.is_version_1)
    }

    /// One of the `anchors` must have issued it, or be it. Name constraints cannot be applied to it.
    pub(crate) fn verify_issuer(
        &self,
        anchors: &[TrustAnchor<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), CertificateError> {
        if now.as_secs() < self.not_before.as_secs() {
            return Err(CertificateError::NotValidYet);
        }
        if now.as_secs() > self.not_after.as_secs() {
            return Err(CertificateError::Expired);
        }
        let named = || algorithms.all.iter().filter(|one| one.signature_alg_id().as_ref() == self.algorithm);
        let vouches = |anchor: &TrustAnchor<'_>| {
            let (subject, key) = (anchor.subject.as_ref(), anchor.subject_public_key_info.as_ref());
            (subject, key) == (self.subject, self.key)
                || subject == self.issuer
                    && named().any(|one| has_signed(key, *one, self.signed, self.signature))
        };
        let mut unconstrained = anchors.iter().filter(|anchor| anchor.name_constraints.is_none());
        unconstrained.any(vouches).then_some(()).ok_or(CertificateError::UnknownIssuer)
    }

    /// As in Java, an IP address never matches, and `*` stands for one label.
    pub(crate) fn verify_common_name(&self, host: &ServerName<'_>) -> Result<(), CertificateError> {
        let (ServerName::DnsName(host), Some(name)) = (host, common_name(self.subject)) else {
            return Err(CertificateError::NotValidForName);
        };
        let (name, host) = match (name.strip_prefix("*."), host.as_ref().split_once('.')) {
            (Some(domain), Some((_, rest))) if domain.contains('.') => (domain, rest),
            _ => (&*name, host.as_ref()),
        };
        name.eq_ignore_ascii_case(host).then_some(()).ok_or(CertificateError::NotValidForName)
    }

    pub(crate) fn verify_handshake(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mut named = algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, all)| *all);
        let is_valid = named.any(|one| has_signed(self.key, *one, message, signed.signature()));
        is_valid.then(HandshakeSignatureValid::assertion).ok_or_else(|| CertificateError::BadSignature.into())
    }
}

fn has_signed(
    key: &[u8],
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let parts = SliceReader::new(key)
        .and_then(|mut key| Ok((key.decode::<AnyRef<'_>>()?, key.decode::<BitStringRef<'_>>()?)));
    parts.is_ok_and(|(kind, key)| {
        kind.value() == algorithm.public_key_alg_id().as_ref()
            && algorithm.verify_signature(key.raw_bytes(), message, signature).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use der::Decode as _;
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SigningKey as _,
    };
    use rustls::{
        ClientConnection, Connection, ServerConfig, ServerConnection,
        pki_types::{CertificateDer, PrivateKeyDer},
        sign::{CertifiedKey, SingleCertAndKey},
        version::{TLS12, TLS13},
    };

    use super::*;
    use crate::{ClientOptions, Roots, Verify, provider};

    fn ca() -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn encoded(tag: u8, contents: &[u8]) -> Vec<u8> {
        let [high, low] = u16::try_from(contents.len()).unwrap().to_be_bytes();
        let head = match (high, low) {
            (0, ..128) => vec![tag, low],
            (0, _) => vec![tag, 0x81, low],
            _ => vec![tag, 0x82, high, low],
        };
        [&head, contents].concat()
    }

    /// The same without its version and extensions.
    fn as_version_1(certificate: &[u8], issuer: &KeyPair) -> CertificateDer<'static> {
        let parsed = Certificate::parse(certificate).unwrap();
        let mut fields = SliceReader::new(AnyRef::from_der(parsed.signed).unwrap().value()).unwrap();
        let signed = encoded(0x30, &[(); 7].map(|()| fields.tlv_bytes().unwrap())[1..].concat());
        let signature = encoded(3, &[vec![0], issuer.sign(&signed).unwrap()].concat());
        encoded(0x30, &[signed, encoded(0x30, parsed.algorithm), signature].concat()).into()
    }

    fn private(key: &KeyPair) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(key.serialize_der().into())
    }

    fn connects(options: ClientOptions, certificate: &CertificateDer<'static>, key: &KeyPair) -> bool {
        let key = provider().key_provider.load_private_key(private(key)).unwrap();
        let shown = SingleCertAndKey::from(CertifiedKey::new(vec![certificate.clone()], key));
        let server =
            ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
        let server =
            ServerConnection::new(server.with_no_client_auth().with_cert_resolver(Arc::new(shown)).into());
        let client =
            ClientConnection::new(options.build().unwrap().into(), "kafka.example.com".try_into().unwrap());
        let (mut from, mut to) = (Connection::from(client.unwrap()), Connection::from(server.unwrap()));
        for _ in 0..6 {
            let mut bytes = Vec::new();
            while from.wants_write() {
                from.write_tls(&mut bytes).unwrap();
            }
            if !bytes.is_empty() && to.read_tls(&mut &bytes[..]).is_ok() && to.process_new_packets().is_err()
            {
                return false;
            }
            std::mem::swap(&mut from, &mut to);
        }
        !from.is_handshaking()
    }

    #[test]
    fn old_certificates_need_the_option_and_all_else_that_others_need() {
        let (trusted, impostor, key, other_key) =
            (ca(), ca(), KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let issue = |name: &str, alternatives: &[&str], until| {
            let mut params =
                CertificateParams::new(Vec::from_iter(alternatives.iter().map(|one| (*one).to_owned())))
                    .unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_after = rcgen::date_time_ymd(until, 1, 1);
            CertificateDer::from(params.signed_by(&key, &trusted).unwrap())
        };
        let plain = issue("Kafka.example.com", &[], 2100);
        let old = as_version_1(&plain, trusted.key());
        for (expected, case, certificate, key) in [
            (true, "a common name", plain.clone(), &key),
            (true, "a wildcard", issue("*.example.com", &[], 2100), &key),
            (true, "version 1", old.clone(), &key),
            (false, "without its key", old.clone(), &other_key),
            (false, "other alternative names", issue("kafka.example.com", &["other"], 2100), &key),
            (false, "another name", as_version_1(&issue("*.com", &[], 2100), trusted.key()), &key),
            (false, "expired", as_version_1(&issue("kafka.example.com", &[], 2020), trusted.key()), &key),
            (false, "another issuer", as_version_1(&plain, impostor.key()), &key),
        ] {
            for (version, is_legacy) in [(&TLS12, true), (&TLS13, true), (&TLS13, false)] {
                let verify = if is_legacy {
                    Verify::Legacy { checks_name: true }
                } else {
                    Verify::ChainOrPinned { checks_name: true }
                };
                let roots = Roots::new(vec![trusted.der().clone()]).unwrap();
                let options = ClientOptions { roots, identity: None, verify, versions: vec![version] };
                assert_eq!(connects(options, &certificate, key), expected && is_legacy, "{case}");
            }
        }
        let as_client = |(key, verify)| ClientOptions {
            identity: Some((vec![old.clone()], private(key))),
            verify,
            ..ClientOptions::trusting(Roots::default())
        };
        let legacy = || Verify::Legacy { checks_name: true };
        let clients = [(&key, legacy()), (&other_key, legacy()), (&key, Verify::Full)];
        assert_eq!(clients.map(|client| as_client(client).build().is_ok()), [true, false, false]);
    }
}
