//! Whether other nodes will accept a node's certificate. They would only close the connection, so it is tried here at the start.

use std::{path::Path, sync::Arc};

use rustls::{
    CertificateError, InconsistentKeys, RootCertStore,
    client::{verify_server_cert_signed_by_trust_anchor, verify_server_name},
    pki_types::{ServerName, UnixTime},
    server::{ParsedCertificate, WebPkiClientVerifier},
};

use crate::certificates::{Error, Material, Purpose, Settings, Tls, provider};

const BOTH_USAGES: &str =
    "a node is both a server and a client, so issue it with extendedKeyUsage=serverAuth,clientAuth";

/// A reason for which peers will refuse a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Flaw {
    /// The cause and the remedy.
    pub message: String,
    /// It was not issued for clients, so the node can call no other.
    pub is_server_only: bool,
}

/// Verifies a node's certificate as a peer with the same `ca.crt` would, as a client's and as a server's. `host` is where peers
/// connect, if that is known.
pub fn inspect(settings: &Settings, host: Option<&str>) -> Result<Vec<Flaw>, Error> {
    flaws(&settings.dir, Purpose::Node, settings.server_name.as_deref().or(host))
}

impl Tls {
    /// As [`inspect`], of the files as they are now. A listener's certificate is verified as a server's only, whoever issued it.
    pub fn flaws(&self, host: Option<&str>) -> Result<Vec<Flaw>, Error> {
        let name = self.server_name.as_ref().map(ServerName::to_str);
        flaws(&self.dir, self.purpose, name.as_deref().or(host))
    }
}

fn flaws(dir: &Path, purpose: Purpose, name: Option<&str>) -> Result<Vec<Flaw>, Error> {
    let Material { chain, roots, .. } = Material::read(dir, purpose)?;
    let unusable = |cause| Error::Unusable { dir: dir.to_owned(), cause };
    let Some((own, intermediates)) = chain.split_first() else { return Ok(Vec::new()) };
    let parsed = ParsedCertificate::try_from(own).map_err(|error| unusable(explain(&error).into()))?;
    let (provider, roots, now): (_, Arc<RootCertStore>, _) = (provider(), Arc::new(roots), UnixTime::now());
    let as_client = if purpose == Purpose::Listener {
        Ok(())
    } else {
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build();
        clients.map_err(|error| unusable(error.into()))?.verify_client_cert(own, intermediates, now).map(drop)
    };
    let algorithms = provider.signature_verification_algorithms.all;
    let as_server =
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, algorithms);

    let mut flaws = Vec::new();
    let mut add = |message: String, is_server_only| {
        let flaw = Flaw { message, is_server_only };
        if !flaws.contains(&flaw) {
            flaws.push(flaw);
        }
    };
    for (usage, error) in [("clientAuth", as_client.err()), ("serverAuth", as_server.err())] {
        match error {
            Some(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) if purpose == Purpose::Listener => {}
            Some(rustls::Error::InvalidCertificate(
                CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
            )) => add(
                format!("tls.crt lacks the extended key usage {usage}: {BOTH_USAGES}"),
                usage == "clientAuth",
            ),
            Some(error) => add(explain(&error), false),
            None => {}
        }
    }
    if let Some(name) = name.map(|name| name.trim_matches(['[', ']']))
        && ServerName::try_from(name).is_ok_and(|name| verify_server_name(&parsed, &name).is_err())
    {
        let remedy = if purpose == Purpose::Listener {
            "add it as a subjectAltName"
        } else {
            "add it as a subjectAltName, or set tls.server-name to one of the certificate's subjectAltNames"
        };
        add(format!("tls.crt is not valid for {name}: {remedy}"), false);
    }
    Ok(flaws)
}

/// The cause and the remedy of what rustls says about one's own certificate and key.
pub(crate) fn explain(error: &rustls::Error) -> String {
    use CertificateError as Is;
    // rustls has no variants of its own for these, and passes on webpki's.
    let is = |name: &str| format!("{error:?}").contains(name);
    match error {
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            "tls.key is not the key of the first certificate in tls.crt: the key's certificate must come first, then its issuers"
        }
        rustls::Error::General(_) if is("private key") => {
            "tls.key is of a kind that is not supported: use RSA of 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519"
        }
        _ if is("UnsupportedCertVersion") => {
            "tls.crt is X.509 version 1, and version 3 is needed: issue it with a subjectAltName extension"
        }
        _ if is("CaUsedAsEndEntity") => {
            "tls.crt is a CA's certificate: issue one with basicConstraints=CA:FALSE for the node"
        }
        rustls::Error::InvalidCertificate(Is::Expired | Is::ExpiredContext { .. }) => {
            "a certificate in tls.crt has expired: renew it"
        }
        rustls::Error::InvalidCertificate(Is::NotValidYet | Is::NotValidYetContext { .. }) => {
            "a certificate in tls.crt is not valid yet: check this host's clock"
        }
        rustls::Error::InvalidCertificate(Is::UnknownIssuer | Is::BadSignature) => {
            "tls.crt is not signed by a CA in ca.crt: add the root to ca.crt, and intermediate CAs to tls.crt"
        }
        rustls::Error::InvalidCertificate(Is::BadEncoding) => "tls.crt is damaged: it is not an X.509 certificate",
        other => return format!("tls.crt is refused: {other}"),
    }
    .to_owned()
}
