//! The `ssl.*` settings, and which of them to change when a handshake fails.

use std::io;

use rustls::{
    AlertDescription, CertificateError, ClientConfig, SupportedProtocolVersion,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    version::{TLS12, TLS13},
};
use semel_tls::{ClientOptions, Roots, Verify, system_certificates};

use super::{pem, settings::Settings};
use crate::kafka_client::{Error, error::printable};

pub(crate) const PLAINTEXT_HINT: &str =
    "if the listener does not use TLS, set security.protocol to PLAINTEXT or SASL_PLAINTEXT";
const CONVERSION: &str = "convert PKCS12 with `openssl pkcs12 -in STORE.p12 -nodes -out STORE.pem`, and JKS first with \
    `keytool -importkeystore -srckeystore STORE.jks -destkeystore STORE.p12 -deststoretype PKCS12`";

const TRUST: &[&str] =
    &["ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location", "ssl.ca.pem"];
const CHAIN: &[&str] = &[
    "ssl.keystore.location",
    "ssl.keystore.certificate.chain",
    "ssl.certificate.location",
    "ssl.certificate.pem",
];
const KEY: &[&str] = &["ssl.keystore.location", "ssl.keystore.key", "ssl.key.location", "ssl.key.pem"];

pub(super) fn config(settings: &Settings) -> Result<ClientConfig, String> {
    for name in ["ssl.truststore.type", "ssl.keystore.type"] {
        if settings.get(name).is_some_and(|kind| !kind.eq_ignore_ascii_case("PEM")) {
            return Err(format!("{name} must be PEM; {CONVERSION}"));
        }
    }
    if settings
        .get("enable.ssl.certificate.verification")
        .is_some_and(|value| !value.eq_ignore_ascii_case("true"))
    {
        return Err("enable.ssl.certificate.verification must be true; set ssl.ca.location to the source's CA certificate".to_owned());
    }
    let checks_name = match settings
        .get_even_empty("ssl.endpoint.identification.algorithm")
        .map(str::to_ascii_lowercase)
        .as_deref()
    {
        None | Some("https") => true,
        Some("" | "none") => false,
        Some(_) => {
            return Err("ssl.endpoint.identification.algorithm must be https, none or empty".to_owned());
        }
    };
    let roots = match settings.one_of(TRUST)? {
        None | Some(("ssl.ca.location", "probe")) => system_certificates(),
        Some(setting) => certificates(settings, setting)?,
    };
    let roots = Roots::new(roots)
        .ok_or("there is no usable CA certificate; set ssl.truststore.location to a PEM file with one")?;
    let versions = versions(settings)?;
    if versions.is_empty() {
        return Err("ssl.enabled.protocols and ssl.protocol must allow TLSv1.2 or TLSv1.3".to_owned());
    }
    let verify = match settings.get("semel.ssl.legacy.certificates") {
        None | Some("false") => Verify::ChainOrPinned { checks_name },
        Some("true") => Verify::Legacy { checks_name },
        Some(_) => return Err("semel.ssl.legacy.certificates must be true or false".to_owned()),
    };
    let build = |identity| ClientOptions { roots, identity, verify, versions }.build();
    match (settings.one_of(CHAIN)?, settings.one_of(KEY)?) {
        (None, None) => build(None).map_err(|cause| cause.to_string()),
        (Some(chain), Some(key)) => {
            build(Some((certificates(settings, chain)?, private_key(settings, key)?))).map_err(|cause| {
                format!("{} must start with a certificate for the key in {}: {cause}", chain.0, key.0)
            })
        }
        (Some((name, _)), None) => {
            Err(format!("{name} needs a private key in ssl.key.location or ssl.keystore.key"))
        }
        (None, Some((name, _))) => Err(format!(
            "{name} needs a certificate in ssl.certificate.location or ssl.keystore.certificate.chain"
        )),
    }
}

/// The error for `cause`, if it comes from TLS.
pub(crate) fn explain(address: &str, cause: &io::Error) -> Option<Error> {
    use AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRequired, CertificateUnknown, DecryptError,
        HandshakeFailure, UnknownCA,
    };
    let cause = cause.get_ref()?.downcast_ref::<rustls::Error>()?;
    let message = format!("TLS with {address} failed: {}", printable(&cause.to_string()));
    let hint = match cause {
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "set ssl.truststore.location to the source's CA certificate",
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => {
            "use a host name in the certificate, or set semel.ssl.legacy.certificates=true if it has only a common name"
        }
        rustls::Error::InvalidCertificate(_) => {
            "check the broker's certificate and ssl.truststore.location; one of version 1 needs semel.ssl.legacy.certificates=true"
        }
        rustls::Error::AlertReceived(
            BadCertificate | CertificateExpired | CertificateRequired | CertificateUnknown | DecryptError
            | UnknownCA,
        ) => "set ssl.keystore.location to a client certificate that the source trusts",
        rustls::Error::AlertReceived(HandshakeFailure) => {
            "the listener may require a client certificate, or other cipher suites"
        }
        rustls::Error::InvalidMessage(_) => PLAINTEXT_HINT,
        _ => return Some(Error::unavailable(message)),
    };
    Some(Error::permanent(format!("{message}; {hint}")))
}

fn versions(settings: &Settings) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let all = [("TLSv1.2", &TLS12), ("TLSv1.3", &TLS13)];
    // As in Java, this is the highest version.
    let allowed = match settings.get("ssl.protocol") {
        None | Some("TLS" | "TLSv1.3") => &all[..],
        Some("TLSv1.2") => &all[..1],
        Some(_) => return Err("ssl.protocol must be TLSv1.2 or TLSv1.3".to_owned()),
    };
    let is_enabled = |name| {
        settings
            .get("ssl.enabled.protocols")
            .is_none_or(|list| semel_model::input::list(list).any(|one| one == name))
    };
    Ok(allowed.iter().filter(|(name, _)| is_enabled(*name)).map(|(_, version)| *version).collect())
}

fn certificates(
    settings: &Settings,
    (name, value): (&str, &str),
) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(pem(settings, name, value)?.as_bytes()).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| format!("{name} has no certificate, or a damaged one"))
}

fn private_key(settings: &Settings, (name, value): (&str, &str)) -> Result<PrivateKeyDer<'static>, String> {
    let pem = pem(settings, name, value)?;
    if pem.contains("BEGIN ENCRYPTED") || pem.contains(",ENCRYPTED") {
        return Err(format!(
            "the key in {name} is encrypted; decrypt it with `openssl pkey -in KEY.pem -out PLAIN.pem`"
        ));
    }
    PrivateKeyDer::from_pem_slice(pem.as_bytes())
        .map_err(|_| format!("{name} has no private key, or a damaged one"))
}

/// The PEM sections in a setting or in its file, with the line breaks that a properties file drops from continued lines.
fn pem(settings: &Settings, name: &str, value: &str) -> Result<String, String> {
    let bytes = if name.ends_with(".location") { settings.file(name, value)? } else { value.into() };
    let text =
        semel_model::input::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
    match pem::sections(&text) {
        None => Err(format!("{name} is truncated: an END line is missing")),
        Some(pem) if pem.is_empty() => Err(format!("{name} is not in PEM format; {CONVERSION}")),
        Some(pem) => Ok(pem),
    }
}
