//! The end of the validity of a node's certificate and of its CA.

use std::{path::PathBuf, time::Duration};

use crate::{Error, Tls, certificates::is_absent, x509::Certificate};

/// When handshakes begin to fail because of one file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiry {
    /// `tls.crt` or `ca.crt`.
    pub path: PathBuf,
    /// Since the Unix epoch.
    pub not_after: Duration,
}

impl Tls {
    /// Reads the files as they are now. Of `tls.crt` the certificate that ends first counts. Of `ca.crt` the CA that issued that
    /// chain does: a bundle may keep retired CAs. For a listener without `ca.crt` both are of `tls.crt`.
    ///
    /// Errors: as [`Tls::load`], or peers would refuse the new subject. The process then still uses earlier certificates, which these
    /// files say nothing about.
    pub fn expiries(&self) -> Result<[Expiry; 2], Error> {
        self.read_renewal(&self.configs())?;
        let [chain_path, ca_path] = ["tls.crt", "ca.crt"].map(|name| self.dir.join(name));
        let chain = self.validities("tls.crt")?;
        let chain_end = chain.iter().map(|one| one.not_after).min();
        let own = Expiry { path: chain_path, not_after: chain_end.unwrap_or_default() };
        if is_absent(&self.dir, "ca.crt") {
            return Ok([own.clone(), own]);
        }
        let cas = self.validities("ca.crt")?;
        let is_issuer = |ca: &&Validity| chain.iter().any(|one| one.issuer == ca.subject);
        let last_end = |cas: &mut dyn Iterator<Item = &Validity>| cas.map(|ca| ca.not_after).max();
        let ca_end = last_end(&mut cas.iter().filter(is_issuer)).or_else(|| last_end(&mut cas.iter()));
        Ok([own, Expiry { path: ca_path, not_after: ca_end.unwrap_or_default() }])
    }

    fn validities(&self, name: &str) -> Result<Vec<Validity>, Error> {
        let (path, certificates) = (self.dir.join(name), crate::files::certificates(&self.dir, name)?);
        let parsed: der::Result<_> = certificates.iter().map(|one| Validity::parse(one)).collect();
        parsed.map_err(|cause| Error::Unusable {
            dir: self.dir.to_path_buf(),
            cause: format!("cannot read the validity of {}: {cause}", path.display()).into(),
        })
    }
}

struct Validity {
    issuer: Vec<u8>,
    subject: Vec<u8>,
    not_after: Duration,
}

impl Validity {
    fn parse(certificate: &[u8]) -> der::Result<Self> {
        let Certificate { issuer, subject, not_after, .. } = Certificate::parse(certificate)?;
        Ok(Self { issuer: issuer.to_vec(), subject: subject.to_vec(), not_after })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

    use super::*;
    use crate::Settings;

    fn ca(name: &str, year: i32) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(year, 1, 1);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    #[test]
    fn the_certificate_and_the_ca_that_issued_it_count() {
        let (dir, key) = (tempfile::tempdir().unwrap(), KeyPair::generate().unwrap());
        // Dates before 2050 are UTCTime, later ones GeneralizedTime.
        let (retired, issuer, next) = (ca("retired", 2001), ca("issuer", 2050), ca("next", 2070));
        let mut own = CertificateParams::new(["localhost".to_owned()]).unwrap();
        own.not_after = date_time_ymd(2030, 1, 1);
        let own = own.signed_by(&key, &issuer).unwrap();
        let bundle = retired.pem() + &issuer.pem() + &next.pem();
        for (name, pem) in [("ca.crt", bundle), ("tls.crt", own.pem()), ("tls.key", key.serialize_pem())] {
            fs::write(dir.path().join(name), pem).unwrap();
        }
        let tls = Tls::load(&Settings { dir: dir.path().to_owned(), server_name: None }).unwrap();
        let ends = tls.expiries().unwrap().map(|expiry| expiry.not_after.as_secs());
        assert_eq!(ends, [1_893_456_000, 2_524_608_000]);

        for length in 0..own.der().len() {
            assert!(Validity::parse(&own.der()[..length]).is_err(), "{length} bytes");
        }
        // Half a renewal: the key does not fit.
        fs::write(dir.path().join("tls.crt"), next.pem()).unwrap();
        assert!(matches!(tls.expiries(), Err(Error::Unusable { .. })));
    }
}
