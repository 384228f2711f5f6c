//! PEM files as people save them, and what to do about those that are something else.

use std::path::Path;

use rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject as _},
};

use crate::certificates::Error;

/// Every DER certificate and key, and PKCS #12, begins as an ASN.1 sequence.
const DER: u8 = 0x30;
const JKS: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

/// At least one certificate.
pub(crate) fn certificates(dir: &Path, name: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let bytes = read(dir, name)?;
    let all = CertificateDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    let cause = match all {
        Ok(all) if !all.is_empty() => return Ok(all),
        Ok(_) if contains(&bytes, "PRIVATE KEY-----") => "holds a private key, and no certificate".to_owned(),
        Ok(_) if contains(&bytes, "CERTIFICATE REQUEST-----") => {
            "holds a certificate signing request: have the CA sign it".to_owned()
        }
        Ok(_) => not_pem(&bytes, "CERTIFICATE", &format!("openssl x509 -inform der -in {name}")),
        Err(error) => damaged(&error),
    };
    Err(unusable(dir, name, &cause))
}

pub(crate) fn private_key(dir: &Path, name: &str) -> Result<PrivateKeyDer<'static>, Error> {
    let bytes = read(dir, name)?;
    let cause = match PrivateKeyDer::from_pem_slice(&bytes) {
        Ok(key) => return Ok(key),
        // In PKCS #8's label, or in OpenSSL's older header.
        Err(_) if contains(&bytes, "ENCRYPTED") => {
            format!(
                "is encrypted: decrypt it with `openssl pkey -in {name}`, and protect it by its file mode"
            )
        }
        Err(pem::Error::NoItemsFound) if contains(&bytes, "CERTIFICATE-----") => {
            "holds a certificate, and no private key".to_owned()
        }
        Err(pem::Error::NoItemsFound) => {
            not_pem(&bytes, "PRIVATE KEY", &format!("openssl pkey -inform der -in {name}"))
        }
        Err(error) => damaged(&error),
    };
    Err(unusable(dir, name, &cause))
}

fn read(dir: &Path, name: &str) -> Result<Vec<u8>, Error> {
    let path = dir.join(name);
    let bytes = std::fs::read(&path).map_err(|cause| Error::File { path, cause: pem::Error::Io(cause) })?;
    // Comments around the sections may be in any encoding.
    let Ok(text) = semel_input::decode(&bytes) else { return Ok(bytes) };
    // Files that were concatenated bring their byte order marks, and may lack the last newline. Either would hide a certificate.
    Ok(text.replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ").into_bytes())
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
        pem::Error::MissingSectionEnd { .. } => "is cut short: its -----END line is missing",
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
