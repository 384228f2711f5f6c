//! TLS to a registry that is a node of a Semel cluster.

use std::{io, path::Path, sync::Arc};

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use semel_tls::{PemFile, Settings, provider};

/// Accepts a certificate for the URL's host, or one of the cluster's for the name that all its nodes share.
#[derive(Debug)]
struct NodeVerifier {
    by_host: Arc<WebPkiServerVerifier>,
    cluster: Arc<WebPkiServerVerifier>,
    shared_name: Option<ServerName<'static>>,
}

/// Reads the files. See [`Registry::with_cluster_tls`](crate::Registry::with_cluster_tls).
pub(crate) fn load(
    settings: &Settings,
    ca_file: Option<&Path>,
    shows_certificate: bool,
) -> io::Result<ClientConfig> {
    let [ca, chain, key] = ["ca.crt", "tls.crt", "tls.key"].map(|name| settings.dir.join(name));
    let cluster = read(&ca, PemFile::certificates)?;
    let others = match ca_file {
        Some(path) => read(path, PemFile::certificates)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let verifier = NodeVerifier {
        by_host: trusting([cluster.clone(), others].concat())?,
        cluster: trusting(cluster)?,
        shared_name: settings
            .server_name
            .clone()
            .map(ServerName::try_from)
            .transpose()
            .map_err(io::Error::other)?,
    };
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder =
        builder.map_err(io::Error::other)?.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    if shows_certificate && (chain.exists() || key.exists()) {
        builder
            .with_client_auth_cert(read(&chain, PemFile::certificates)?, read(&key, PemFile::private_key)?)
            .map_err(io::Error::other)
    } else {
        Ok(builder.with_no_client_auth())
    }
}

fn read<T>(path: &Path, parse: fn(&PemFile, &str) -> Result<T, String>) -> io::Result<T> {
    let name = path.display().to_string();
    let file =
        PemFile::read(path).map_err(|cause| io::Error::other(format!("cannot read {name}: {cause}")))?;
    parse(&file, &name).map_err(|cause| io::Error::other(format!("{name} {cause}")))
}

fn trusting(certificates: Vec<CertificateDer<'static>>) -> io::Result<Arc<WebPkiServerVerifier>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    WebPkiServerVerifier::builder_with_provider(roots.into(), provider()).build().map_err(io::Error::other)
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match (self.by_host.verify_server_cert(leaf, chain, host, ocsp, now), &self.shared_name) {
            (Err(_), Some(name)) => self.cluster.verify_server_cert(leaf, chain, name, ocsp, now),
            (verdict, _) => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_host.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_host.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_host.supported_verify_schemes()
    }
}
