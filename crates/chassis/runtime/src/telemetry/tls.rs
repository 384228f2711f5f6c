//! The certificates of connections to a collector. They are apart from the node's own.

use std::{
    hash::{DefaultHasher, Hasher as _},
    path::PathBuf,
};

use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, PrivateKeyDer},
};
use semel_tls::{ClientOptions, Roots, system_certificates};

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
        let mut options = ClientOptions::trusting(self.roots()?);
        let Some((certificate, key)) = &self.client else {
            return options.build().map_err(|error| error.to_string());
        };
        options.identity = Some((certificate.certificates()?, key.private_key()?));
        options
            .build()
            .map_err(|error| format!("{} does not match {}: {error}", key.variable, certificate.variable))
    }

    fn roots(&self) -> Result<Roots, String> {
        match &self.ca {
            Some(file) => Roots::new(file.certificates()?)
                .ok_or_else(|| format!("the file of {} holds no valid certificate", file.variable)),
            None => Roots::new(system_certificates()).ok_or_else(|| {
                "the system has no CA certificates: set OTEL_EXPORTER_OTLP_CERTIFICATE".to_owned()
            }),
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
