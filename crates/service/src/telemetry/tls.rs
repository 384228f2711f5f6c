//! The certificates of connections to a collector. They are apart from the node's own.

use std::{fs::File, io::Read as _, path::PathBuf};

use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};

/// Far more than a bundle of all public CAs has; a device that is named by mistake is not read whole.
const FILE_BYTES_MAX: u64 = 16 << 20;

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

    /// Reads the files, and so blocks. Errors: a message for the log.
    pub(super) fn load(&self) -> Result<ClientConfig, String> {
        let builder = ClientConfig::builder_with_provider(crate::http_client::provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(self.roots()?);
        let Some((certificate, key)) = &self.client else { return Ok(builder.with_no_client_auth()) };
        builder
            .with_client_auth_cert(certificate.certificates()?, key.private_key()?)
            .map_err(|error| format!("{} does not go with {}: {error}", key.variable, certificate.variable))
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

// The parser's errors are left out: they quote the file.
impl PemFile {
    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let all = CertificateDer::pem_slice_iter(&self.read()?).collect::<Result<Vec<_>, _>>();
        let all = all.ok().filter(|all| !all.is_empty());
        all.ok_or_else(|| format!("the file of {} holds no certificate in PEM", self.variable))
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
        PrivateKeyDer::from_pem_slice(&self.read()?)
            .map_err(|_| format!("the file of {} holds no unencrypted private key in PEM", self.variable))
    }

    fn read(&self) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        File::open(&self.path)
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
            .map_err(|error| format!("cannot read the file of {}: {error}", self.variable))?;
        Ok(semel_input::decode(&bytes).map_or(bytes, String::into_bytes))
    }
}
