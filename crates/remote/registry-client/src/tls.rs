//! TLS to a registry that is a node of a Semel cluster.

use std::{io, path::Path};

use rustls::{ClientConfig, client::VerifierBuilderError::NoRootAnchors};
use semel_tls::{ClientOptions, PemFile, Roots, Settings, Verify, system_certificates};

/// Reads the files. See [`Registry::with_cluster_tls`](crate::Registry::with_cluster_tls).
pub(crate) fn load(
    settings: &Settings,
    ca_file: Option<&Path>,
    shows_certificate: bool,
) -> io::Result<ClientConfig> {
    let [ca, chain, key] = ["ca.crt", "tls.crt", "tls.key"].map(|name| settings.dir.join(name));
    let certificates = |path: &Path| PemFile::load(path, PemFile::certificates);
    let roots = |certificates| Roots::new(certificates).ok_or_else(|| io::Error::other(NoRootAnchors));
    let cluster = certificates(&ca)?;
    let others = ca_file.map_or_else(|| Ok(system_certificates()), certificates)?;
    let issuers = roots(cluster.clone())?;
    let mut options = ClientOptions::trusting(roots([cluster, others].concat())?);
    if let Some(name) = settings.server_name.clone() {
        options.verify =
            Verify::FullOrSharedName { name: name.try_into().map_err(io::Error::other)?, issuers };
    }
    if shows_certificate && (chain.exists() || key.exists()) {
        options.identity = Some((certificates(&chain)?, PemFile::load(&key, PemFile::private_key)?));
    }
    options.build().map_err(io::Error::other)
}
