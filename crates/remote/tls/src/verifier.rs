//! The verification of a server's certificate.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use crate::x509::Certificate;

/// A trust store. The default one is empty, and trusts no server.
#[derive(Clone, Debug)]
pub struct Roots {
    anchors: Arc<RootCertStore>,
    /// The whole certificates, to recognise a server that presents one of them.
    certificates: Vec<CertificateDer<'static>>,
}

/// The rules for a server's certificate. Under all of them the server must prove that it has the certificate's key.
#[derive(Clone, Debug)]
pub enum Verify {
    /// It chains to a root, and is valid for the host name.
    Full,
    /// As `Full`, or else it is a certificate of a cluster whose nodes share a name.
    FullOrSharedName {
        /// The shared name.
        name: ServerName<'static>,
        /// The only CAs that may issue certificates for that name.
        issuers: Roots,
    },
    /// It chains to a root, or is itself a root that is marked as a CA, as `openssl req -x509` makes it. These are libpq's rules.
    ChainOrRootCa {
        /// Whether it must also be valid for the host name.
        checks_name: bool,
    },
    /// It chains to a root, or is itself in the trust store, whoever issued it. These are the rules of Kafka's Java client.
    ChainOrPinned {
        /// Whether it must also be valid for the host name.
        checks_name: bool,
    },
    /// As `ChainOrPinned`. It may also be of version 1 if a root has issued it, and without alternative names its common name counts.
    Legacy {
        /// Whether it must also be valid for the host name.
        checks_name: bool,
    },
    /// Any certificate is accepted, as with libpq's `sslmode=require`.
    Nothing,
}

#[derive(Debug)]
pub(crate) struct ServerVerifier {
    roots: Roots,
    verify: Verify,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Reads the operating system's CA certificates, and so blocks.
#[must_use]
pub fn system_certificates() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

impl Roots {
    /// Skips the certificates that cannot be parsed. `None` if that leaves none.
    #[must_use]
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Option<Self> {
        let mut anchors = RootCertStore::empty();
        let (usable, _) = anchors.add_parsable_certificates(certificates.iter().cloned());
        (usable > 0).then(|| Self { anchors: anchors.into(), certificates })
    }

    pub(crate) const fn of_anchors(anchors: Arc<RootCertStore>) -> Self {
        Self { anchors, certificates: Vec::new() }
    }
}

impl Default for Roots {
    fn default() -> Self {
        Self::of_anchors(RootCertStore::empty().into())
    }
}

impl ServerVerifier {
    pub(crate) fn new(roots: Roots, verify: Verify) -> Self {
        Self { roots, verify, algorithms: crate::provider().signature_verification_algorithms }
    }

    /// The certificate, if rustls cannot parse it and the rules allow that.
    fn legacy<'a>(&self, certificate: &'a [u8]) -> Option<Certificate<'a>> {
        matches!(self.verify, Verify::Legacy { .. }).then(|| Certificate::of_version_1(certificate)).flatten()
    }

    /// Whether a certificate is trusted although its chain has `error`. Its dates are checked before either of these errors.
    fn trusts_directly(&self, certificate: &CertificateDer<'_>, error: &CertificateError) -> bool {
        // rustls accepts a CA's certificate from no server, and reports that as `Other`.
        let is_waived = match self.verify {
            Verify::ChainOrRootCa { .. } => matches!(error, CertificateError::Other(_)),
            Verify::ChainOrPinned { .. } | Verify::Legacy { .. } => {
                matches!(error, CertificateError::Other(_) | CertificateError::UnknownIssuer)
            }
            Verify::Full | Verify::FullOrSharedName { .. } | Verify::Nothing => false,
        };
        is_waived && self.roots.certificates.iter().any(|root| root.as_ref() == certificate.as_ref())
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let check = |roots: &Roots, name: Option<&ServerName<'_>>| {
            let (parsed, algorithms) = (ParsedCertificate::try_from(certificate)?, self.algorithms.all);
            match verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &roots.anchors,
                intermediates,
                now,
                algorithms,
            ) {
                Err(Error::InvalidCertificate(error)) if self.trusts_directly(certificate, &error) => {}
                result => result?,
            }
            name.map_or(Ok(()), |name| verify_server_name(&parsed, name))
        };
        match &self.verify {
            Verify::Full => check(&self.roots, Some(host))?,
            Verify::FullOrSharedName { name, issuers } => {
                check(&self.roots, Some(host)).or_else(|_| check(issuers, Some(name)))?;
            }
            Verify::ChainOrRootCa { checks_name } | Verify::ChainOrPinned { checks_name } => {
                check(&self.roots, checks_name.then_some(host))?;
            }
            Verify::Legacy { checks_name } => {
                let (name, parsed) = (checks_name.then_some(host), Certificate::parse(certificate));
                let parsed = parsed.map_err(|_| CertificateError::BadEncoding)?;
                if parsed.is_version_1 {
                    parsed.verify_issuer(&self.roots.anchors.roots, now, &self.algorithms)?;
                    name.map_or(Ok(()), |name| parsed.verify_common_name(name))?;
                } else {
                    match check(&self.roots, name) {
                        Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                            presented,
                            ..
                        })) if presented.is_empty() => parsed.verify_common_name(host)?,
                        result => result?,
                    }
                }
            }
            Verify::Nothing => {}
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if let Some(old) = self.legacy(certificate) {
            return old.verify_handshake(message, signature, &self.algorithms);
        }
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if let Some(old) = self.legacy(certificate) {
            return old.verify_handshake(message, signature, &self.algorithms);
        }
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

    use super::*;

    fn params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2100, 1, 1);
        params
    }

    fn ca(name: &str) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = params(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn issue(name: &str, ca: &CertifiedIssuer<'static, KeyPair>) -> CertificateDer<'static> {
        params(name).signed_by(&KeyPair::generate().unwrap(), ca).unwrap().into()
    }

    #[test]
    fn each_rule_accepts_exactly_its_certificates() {
        let [cluster, public, unknown, own] = ["cluster", "public", "unknown", "host"].map(ca);
        let pinned = issue("host", &unknown);
        let roots = [cluster.der(), public.der(), own.der(), &pinned].map(Clone::clone);
        let issuers = Roots::new(vec![cluster.der().clone()]).unwrap();
        let verifiers = [
            Verify::Full,
            Verify::FullOrSharedName { name: "nodes".try_into().unwrap(), issuers },
            Verify::ChainOrRootCa { checks_name: true },
            Verify::ChainOrRootCa { checks_name: false },
            Verify::ChainOrPinned { checks_name: true },
            Verify::ChainOrPinned { checks_name: false },
            Verify::Nothing,
        ]
        .map(|verify| ServerVerifier::new(Roots::new(roots.to_vec()).unwrap(), verify));
        for (expected, case, certificate) in [
            ("+++++++", "issued for the host", issue("host", &public)),
            ("-+-+-++", "the shared name", issue("nodes", &cluster)),
            ("---+-++", "the shared name from another CA", issue("nodes", &public)),
            ("---+-++", "another name", issue("other", &cluster)),
            ("--+++++", "a root for the host", own.der().clone()),
            ("---+-++", "a root for another name", public.der().clone()),
            ("----+++", "pinned without its issuer", pinned),
            ("------+", "an unknown issuer", issue("host", &unknown)),
            ("------+", "an unknown CA for the host", ca("host").der().clone()),
            ("------+", "no certificate", vec![0].into()),
        ] {
            let accepted_in = |year: u64| -> String {
                let now =
                    UnixTime::since_unix_epoch(std::time::Duration::from_secs((year - 1970) * 365 * 86_400));
                let host = "host".try_into().unwrap();
                let results =
                    verifiers.iter().map(|one| one.verify_server_cert(&certificate, &[], &host, &[], now));
                results.map(|result| if result.is_ok() { '+' } else { '-' }).collect()
            };
            assert_eq!(accepted_in(2050), expected, "{case}");
            assert_eq!(accepted_in(2150), "------+", "{case}, expired");
        }
    }

    #[test]
    fn a_trust_store_needs_one_usable_certificate() {
        assert!(Roots::new(vec![vec![0].into()]).is_none());
        assert!(Roots::new(vec![vec![0].into(), ca("ca").der().clone()]).is_some());
    }
}
