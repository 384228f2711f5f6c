//! PEM files as people save them, and what to do about those that are something else.

use std::{fs::File, io, path::Path};

use rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject as _},
};

use crate::certificates::Error;

/// Every DER certificate and key, and PKCS #12, begins as an ASN.1 sequence.
const DER: u8 = 0x30;
const JKS: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// Far more than a bundle of all public CAs has; a device that is named by mistake is not read whole.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The content of a file that should be PEM.
///
/// What it lacks is told by the rest of a sentence about the file, such as "is empty". That never quotes the file, which may be a key.
pub struct PemFile {
    bytes: Vec<u8>,
    is_mended: bool,
}

impl PemFile {
    /// Reads it, and so blocks. Errors: the disk's, or it has more than 16 MiB. They don't name the path.
    pub fn read(path: &Path) -> io::Result<Self> {
        let saved = semel_model::input::read_bytes(File::open(path)?, FILE_BYTES_MAX)?;
        // Comments around the sections may be in any encoding.
        let Ok(text) = semel_model::input::decode(&saved) else {
            return Ok(Self { bytes: saved, is_mended: false });
        };
        // Files that were concatenated bring their byte order marks, and may lack the last newline. Either would hide a certificate.
        let bytes =
            text.replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ").into_bytes();
        Ok(Self { is_mended: bytes != saved, bytes })
    }

    /// Reads a file's [`certificates`](Self::certificates) or [`private_key`](Self::private_key). Errors name the path.
    pub fn load<T>(path: &Path, parse: fn(&Self, &str) -> Result<T, String>) -> io::Result<T> {
        let name = path.display().to_string();
        let file =
            Self::read(path).map_err(|cause| io::Error::other(format!("cannot read {name}: {cause}")))?;
        parse(&file, &name).map_err(|cause| io::Error::other(format!("{name} {cause}")))
    }

    /// Its content as a strict parser takes it.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Whether [`bytes`](Self::bytes) differ from what is saved.
    #[must_use]
    pub const fn is_mended(&self) -> bool {
        self.is_mended
    }

    /// At least one certificate. `name` stands for the file in a command that an error suggests.
    pub fn certificates(&self, name: &str) -> Result<Vec<CertificateDer<'static>>, String> {
        let bytes = &self.bytes;
        Err(match CertificateDer::pem_slice_iter(bytes).collect::<Result<Vec<_>, _>>() {
            Ok(all) if !all.is_empty() => return Ok(all),
            Ok(_) if contains(bytes, "PRIVATE KEY-----") => {
                "holds a private key, and no certificate".to_owned()
            }
            Ok(_) if contains(bytes, "CERTIFICATE REQUEST-----") => {
                "holds a certificate signing request: have the CA sign it".to_owned()
            }
            Ok(_) => not_pem(bytes, "CERTIFICATE", &format!("openssl x509 -inform der -in {name}")),
            Err(error) => damaged(&error),
        })
    }

    /// Its first private key. `name` is as for [`certificates`](Self::certificates).
    pub fn private_key(&self, name: &str) -> Result<PrivateKeyDer<'static>, String> {
        let bytes = &self.bytes;
        PrivateKeyDer::from_pem_slice(bytes).map_err(|error| match error {
            // In PKCS #8's label, or in OpenSSL's older header.
            _ if contains(bytes, "ENCRYPTED") => {
                format!(
                    "is encrypted: decrypt it with `openssl pkey -in {name}`, and protect it by its file mode"
                )
            }
            pem::Error::NoItemsFound if contains(bytes, "CERTIFICATE-----") => {
                "holds a certificate, and no private key".to_owned()
            }
            pem::Error::NoItemsFound => {
                not_pem(bytes, "PRIVATE KEY", &format!("openssl pkey -inform der -in {name}"))
            }
            error => damaged(&error),
        })
    }
}

/// Without the content, which may be a key.
impl std::fmt::Debug for PemFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PemFile").finish_non_exhaustive()
    }
}

pub(crate) fn certificates(dir: &Path, name: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    read(dir, name)?.certificates(name).map_err(|cause| unusable(dir, name, &cause))
}

pub(crate) fn private_key(dir: &Path, name: &str) -> Result<PrivateKeyDer<'static>, Error> {
    read(dir, name)?.private_key(name).map_err(|cause| unusable(dir, name, &cause))
}

fn read(dir: &Path, name: &str) -> Result<PemFile, Error> {
    let path = dir.join(name);
    PemFile::read(&path).map_err(|cause| Error::File { path, cause: pem::Error::Io(cause) })
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

fn not_pem(bytes: &[u8], label: &str, convert: &str) -> String {
    match bytes {
        [] => "is empty".to_owned(),
        [DER, ..] => format!("is DER or PKCS #12, not PEM: convert it with `{convert}` or `openssl pkcs12 -noenc`"),
        _ if bytes.starts_with(&JKS) => {
            "is a Java key store, not PEM: convert it with `keytool -importkeystore` and `openssl pkcs12 -noenc`".to_owned()
        }
        _ if bytes.starts_with(b"LS0t") => "is PEM in base64, as in a Kubernetes Secret: decode it with `base64 -d`".to_owned(),
        _ => format!("is not PEM: no line begins with -----BEGIN {label}-----"),
    }
}

/// The parser's own texts quote the file, which may be a key.
fn damaged(error: &pem::Error) -> String {
    match error {
        pem::Error::MissingSectionEnd { .. } => "is truncated: its -----END line is missing",
        pem::Error::IllegalSectionStart { .. } => {
            "has more than its label on the -----BEGIN line: were its newlines lost?"
        }
        _ => "is damaged: what is between BEGIN and END is not base64",
    }
    .to_owned()
}

fn unusable(dir: &Path, name: &str, cause: &str) -> Error {
    Error::Unusable { dir: dir.to_owned(), cause: format!("{name} {cause}").into() }
}
