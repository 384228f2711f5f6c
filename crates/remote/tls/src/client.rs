//! The configuration of every TLS client. Callers read the files, so that their errors can name their own settings.

use std::sync::Arc;

use rustls::{
    ClientConfig, InconsistentKeys, SupportedProtocolVersion,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::{CertifiedKey, SingleCertAndKey},
};

use crate::{
    provider,
    verifier::{Roots, ServerVerifier, Verify},
    x509::Certificate,
};

/// Whom a TLS client trusts, and how it identifies itself.
pub struct ClientOptions {
    /// The trusted CAs.
    pub roots: Roots,
    /// The client's certificate chain and its key.
    pub identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    /// The rules for the server's certificate.
    pub verify: Verify,
    /// The enabled protocol versions; at least one.
    pub versions: Vec<&'static SupportedProtocolVersion>,
}

impl ClientOptions {
    /// Full verification, no client certificate, and TLS 1.2 or 1.3.
    #[must_use]
    pub fn trusting(roots: Roots) -> Self {
        Self { roots, identity: None, verify: Verify::Full, versions: rustls::DEFAULT_VERSIONS.to_vec() }
    }

    /// A configuration without ALPN. Errors: the identity's key or certificate is unusable, or they do not match.
    #[expect(clippy::disallowed_methods, reason = "this is the one builder")]
    pub fn build(self) -> Result<ClientConfig, rustls::Error> {
        let is_legacy = matches!(self.verify, Verify::Legacy { .. });
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&self.versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(self.roots, self.verify)));
        let Some((chain, key)) = self.identity else { return Ok(builder.with_no_client_auth()) };
        // Whether version 1 will do is for the server to say. rustls cannot parse it to compare the keys.
        let Some(old) = chain.first().filter(|_| is_legacy).and_then(|own| Certificate::of_version_1(own))
        else {
            return builder.with_client_auth_cert(chain, key);
        };
        let key = provider().key_provider.load_private_key(key)?;
        if !key.public_key().is_some_and(|public| public.ends_with(old.key)) {
            return Err(InconsistentKeys::KeyMismatch.into());
        }
        Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)))))
    }
}
