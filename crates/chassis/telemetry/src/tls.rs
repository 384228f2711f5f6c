//! The certificates of connections to a collector. They are apart from the node's own.

use std::{
    hash::{DefaultHasher, Hasher as _},
    path::PathBuf,
};

use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer},
};

/// The files of TLS to a collector.
#[derive(Clone)]
pub(super) struct TlsFiles {
    /// The CAs that are trusted in place of the system's.
    pub(super) ca: Option<PemFile>,
    /// The client's certificate chain, and its key.
    pub(super) client: Option<(PemFile, PemFile)>,
}

/// A file that a variable names. Messages give only the variable, whose value may by mistake be the key itself.
#[derive(Clone)]
pub(super) struct PemFile {
    pub(super) variable: String,
    pub(super) path: PathBuf,
}

impl TlsFiles {
    pub(super) fn files(&self) -> impl Iterator<Item = &PemFile> {
        self.ca.iter().chain(self.client.iter().flat_map(|(certificate, key)| [certificate, key]))
    }

    /// Returns a hash of the files' contents, which changes when one is renewed.
    pub(super) async fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for file in self.files() {
            let file = file.clone();
            if let Ok(Ok(pem)) = tokio::task::spawn_blocking(move || file.read()).await {
                hasher.write(pem.bytes());
            }
        }
        hasher.finish()
    }

    /// Reads the files, and so blocks. Errors: a message for the log.
    pub(super) fn load(&self) -> Result<ClientConfig, String> {
        let builder = ClientConfig::builder_with_provider(semel_http_client::provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(self.roots()?);
        let Some((certificate, key)) = &self.client else { return Ok(builder.with_no_client_auth()) };
        builder
            .with_client_auth_cert(certificate.certificates()?, key.private_key()?)
            .map_err(|error| format!("{} does not match {}: {error}", key.variable, certificate.variable))
    }

    fn roots(&self) -> Result<RootCertStore, String> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.ca {
            Some(file) => file.certificates()?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        match &self.ca {
            _ if !roots.is_empty() => Ok(roots),
            Some(file) => Err(format!("the file of {} holds no valid certificate", file.variable)),
            None => Err("the system has no CA certificates: set OTEL_EXPORTER_OTLP_CERTIFICATE".to_owned()),
        }
    }
}

impl PemFile {
    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        self.read()?.certificates("FILE").map_err(|cause| format!("the file of {} {cause}", self.variable))
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
        self.read()?.private_key("FILE").map_err(|cause| format!("the file of {} {cause}", self.variable))
    }

    fn read(&self) -> Result<semel_tls::PemFile, String> {
        semel_tls::PemFile::read(&self.path)
            .map_err(|error| format!("cannot read the file of {}: {error}", self.variable))
    }
}
