//! The CA, and the certificates that it issues.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use semel_env::{Entropy as _, RealEntropy};
use x509_parser::{extensions::GeneralName, pem::Pem, time::ASN1Time};

use super::{
    directory::{Directory, Readers},
    hosts::Host,
};

const DAY: Duration = Duration::from_secs(86_400);
const CA_DAYS: u32 = 3650;
const CERTIFICATE_DAYS: u32 = 365;
const CERTIFICATE: &str = "tls/tls.crt";

/// Whom a certificate is for.
pub(super) struct Holder {
    common_name: String,
    /// Host names and IP addresses.
    names: Vec<String>,
}

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The certificate of `ca.key`.
    own: Pem,
    /// All of `ca.crt`.
    trusted: String,
}

impl Holder {
    pub(super) fn new(common_name: &str, host: &Host) -> Self {
        Self { common_name: common_name.to_owned(), names: vec![host.as_str().to_owned()] }
    }

    pub(super) fn client(common_name: &str) -> Self {
        Self { common_name: common_name.to_owned(), names: Vec::new() }
    }

    pub(super) fn is(&self, common_name: &str) -> bool {
        self.common_name == common_name
    }

    fn of(certificate: &Pem) -> Result<Self> {
        let certificate = certificate.parse_x509()?;
        let subject = certificate.subject();
        // Nodes and ACLs know it by its whole subject.
        let (Some(common_name), 1) = (subject.iter_common_name().next(), subject.iter_attributes().count())
        else {
            bail!("its subject, {subject}, is more than a common name");
        };
        let name = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => Some(name.to_owned()),
            GeneralName::IPAddress(bytes) => {
                let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                Some(address.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
            }
            _ => None,
        };
        let names = certificate.subject_alternative_name()?;
        let names =
            names.iter().flat_map(|names| &names.value.general_names).map(name).collect::<Option<_>>();
        let names =
            names.context("it has an alternative name that is neither a host name nor an IP address")?;
        Ok(Self { common_name: common_name.as_str()?.to_owned(), names })
    }
}

impl Authority {
    pub(super) fn load(directory: &Directory) -> Result<Self> {
        ensure!(
            directory.has("ca.key"),
            "{} is missing: run this in the directory of `semel setup init`, or name it with --dir",
            directory.path("ca.key").display()
        );
        let key = KeyPair::from_pem(&directory.read("ca.key")?)
            .context("ca.key is not an unencrypted PKCS #8 key")?;
        let trusted = directory.read("ca.crt")?;
        let has_key = |one: &Pem| {
            one.parse_x509()
                .is_ok_and(|one| *one.public_key().subject_public_key.data == *key.public_key_raw())
        };
        let own = Pem::iter_from_buffer(trusted.as_bytes()).map_while(Result::ok).find(has_key);
        let own = own.context("no certificate in ca.crt belongs to ca.key")?;
        let issuer =
            Issuer::from_ca_cert_der(&own.contents.as_slice().into(), key).context("cannot use ca.crt")?;
        Ok(Self { issuer, own, trusted })
    }

    pub(super) fn load_or_create(directory: &mut Directory) -> Result<Self> {
        if !directory.has("ca.key") && !directory.has("ca.crt") {
            create(directory, "")?;
        }
        Self::load(directory)
    }

    /// Makes a new CA the one that signs, and everybody trust all of them.
    pub(super) fn rotate(directory: &mut Directory) -> Result<()> {
        let old = Self::load(directory)?;
        create(directory, &old.trusted)?;
        distribute(directory, &Self::load(directory)?.trusted)
    }

    /// Makes everybody trust only this CA.
    pub(super) fn retire_others(&self, directory: &mut Directory) -> Result<()> {
        let has_others = Pem::iter_from_buffer(self.trusted.as_bytes()).nth(1).is_some();
        ensure!(has_others, "ca.crt has only one CA, so there is no rotation to finish");
        let own = self.own.parse_x509()?;
        for name in directory.those_with(CERTIFICATE)? {
            ensure!(
                certificate_of(directory, &name)?.parse_x509()?.issuer() == own.subject(),
                "{name}/{CERTIFICATE} is from the old CA: run `semel setup renew`, and install the new certificates first"
            );
        }
        let trusted = pem::encode(&pem::Pem::new("CERTIFICATE", self.own.contents.clone())).replace('\r', "");
        directory.write("ca.crt", &trusted, Readers::Everybody)?;
        distribute(directory, &trusted)
    }

    /// The holder of each certificate in the directory, with the name of its subdirectory.
    pub(super) fn holders(&self, directory: &Directory) -> Result<Vec<(String, Holder)>> {
        let trusted: Vec<_> = Pem::iter_from_buffer(self.trusted.as_bytes()).map_while(Result::ok).collect();
        let holder = |name: &str| {
            let certificate = certificate_of(directory, name)?;
            let parsed = certificate.parse_x509()?;
            let issuer = parsed.issuer();
            // Renewing a stranger's certificate would let its holder in.
            let is_ours = trusted.iter().any(|ca| ca.parse_x509().is_ok_and(|ca| ca.subject() == issuer));
            ensure!(is_ours, "its issuer, {issuer}, is not in ca.crt");
            Holder::of(&certificate)
        };
        let named = |name: String| {
            let holder = holder(&name).with_context(|| format!("cannot renew {name}/{CERTIFICATE}"))?;
            Ok((name, holder))
        };
        directory.those_with(CERTIFICATE)?.into_iter().map(named).collect()
    }

    /// Writes `NAME/tls`.
    pub(super) fn issue(&self, directory: &mut Directory, name: &str, holder: &Holder) -> Result<()> {
        let (mut params, key) =
            (params(&holder.common_name, holder.names.clone(), CERTIFICATE_DAYS)?, KeyPair::generate()?);
        let end = self.own.parse_x509()?.validity().not_after;
        ensure!(
            params.not_after <= end.to_datetime(),
            "the CA ends on {end}, before the new certificate would: run `semel setup rotate-ca` first"
        );
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // Python's default checks require it.
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, &self.issuer)?;
        directory.write(&format!("{name}/tls/ca.crt"), &self.trusted, Readers::Everybody)?;
        directory.write(&format!("{name}/tls/tls.key"), &key.serialize_pem(), Readers::Owner)?;
        directory.write(&format!("{name}/{CERTIFICATE}"), &certificate.pem(), Readers::Everybody)
    }
}

/// The certificate is written first: until the key follows, the one before it still signs.
fn create(directory: &mut Directory, also_trusted: &str) -> Result<()> {
    // Two CAs of one name would be mistaken for each other.
    let name = format!("semel-ca-{:08x}", RealEntropy.next_u64() as u32);
    let (mut params, key) = (params(&name, Vec::new(), CA_DAYS)?, KeyPair::generate()?);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    directory.write("ca.crt", &(params.self_signed(&key)?.pem() + also_trusted), Readers::Everybody)?;
    directory.write("ca.key", &key.serialize_pem(), Readers::Owner)
}

fn distribute(directory: &mut Directory, trusted: &str) -> Result<()> {
    let owners = directory.those_with(CERTIFICATE)?;
    owners
        .iter()
        .try_for_each(|name| directory.write(&format!("{name}/tls/ca.crt"), trusted, Readers::Everybody))
}

fn params(common_name: &str, names: Vec<String>, days: u32) -> Result<CertificateParams> {
    let (mut params, now) = (CertificateParams::new(names)?, ASN1Time::now().to_datetime());
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    // A host's clock may be behind this one.
    (params.not_before, params.not_after) = (now - DAY, now + DAY * days);
    Ok(params)
}

fn certificate_of(directory: &Directory, name: &str) -> Result<Pem> {
    let text = directory.read(&format!("{name}/{CERTIFICATE}"))?;
    let first = Pem::iter_from_buffer(text.as_bytes()).next().and_then(Result::ok);
    first.with_context(|| format!("{name}/{CERTIFICATE} has no certificate"))
}
