//! Certificates, as their files have them now.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use parking_lot::Mutex;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem},
    server::WebPkiClientVerifier,
};
use serde::Deserialize;

use crate::{files, inspect::explain};

/// As Kubernetes and cert-manager name them: the chain, its key, the authorities.
const FILES: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];

/// Where certificates are: `[tls]` in a node's file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Settings {
    /// A folder with `tls.crt`, `tls.key` and `ca.crt`, all PEM.
    pub dir: PathBuf,
    /// The name that every server's certificate must have, for nodes whose addresses come and go. Default: the host that is
    /// connected to.
    pub server_name: Option<String>,
}

/// Why there are no certificates.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {}: {cause}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// What is wrong.
        cause: pem::Error,
    },
    /// A file has nothing of its kind, or the files don't fit together.
    #[error("the certificates in {} can't be used: {cause}", dir.display())]
    Unusable {
        /// Where they are.
        dir: PathBuf,
        /// What is wrong.
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
    /// [`Settings::server_name`] is none.
    #[error("the TLS server name {0:?} is neither a DNS name nor an address")]
    ServerName(String),
}

/// What a listener speaks, and with whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speaks {
    /// HTTP/2, with clients that have a certificate of a trusted authority.
    Grpc,
    /// Its own protocol, with such clients.
    ToCertified,
    /// Its own protocol, with everybody.
    ToAnybody,
}

/// One's own certificate, and the authorities that one trusts. Cheap to clone; all clones are one.
#[derive(Clone)]
pub struct Tls {
    pub(crate) dir: Arc<Path>,
    pub(crate) server_name: Option<ServerName<'static>>,
    loaded: Arc<Mutex<(Stamps, Configs)>>,
}

/// When each file was written, and its size.
type Stamps = [Option<(SystemTime, u64)>; 3];

#[derive(Clone)]
pub(crate) struct Configs {
    pub(crate) client: Arc<ClientConfig>,
    /// In the order of [`Speaks`].
    pub(crate) servers: [Arc<ServerConfig>; 3],
}

impl Tls {
    /// Reads the files. They are looked at again for each new connection, so renewing them needs no restart.
    pub fn load(settings: &Settings) -> Result<Self, Error> {
        let name = |name: &String| name.clone().try_into().map_err(|_| Error::ServerName(name.clone()));
        Ok(Self {
            dir: settings.dir.as_path().into(),
            server_name: settings.server_name.as_ref().map(name).transpose()?,
            loaded: Arc::new(Mutex::new((stamps(&settings.dir), read(&settings.dir)?))),
        })
    }

    pub(crate) fn configs(&self) -> Configs {
        let now = stamps(&self.dir);
        let (seen, configs) = &mut *self.loaded.lock();
        if now != *seen {
            match read(&self.dir) {
                Ok(renewed) => {
                    tracing::info!(dir = %self.dir.display(), "certificates renewed");
                    (*seen, *configs) = (now, renewed);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot load the renewed certificates, keeping the previous ones");
                    // Out of descriptors, say: that passes without a change of the files.
                    if !matches!(error, Error::File { cause: pem::Error::Io(_), .. }) {
                        *seen = now;
                    }
                }
            }
        }
        configs.clone()
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("dir", &self.dir).finish_non_exhaustive()
    }
}

fn stamps(dir: &Path) -> Stamps {
    FILES.map(|name| {
        let file = dir.join(name).metadata().ok()?;
        Some((file.modified().ok()?, file.len()))
    })
}

/// The contents of the three files.
pub(crate) struct Material {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    pub(crate) roots: RootCertStore,
}

impl Material {
    pub(crate) fn read(dir: &Path) -> Result<Self, Error> {
        let [chain, key, authorities] = FILES;
        let (chain, mut roots) = (files::certificates(dir, chain)?, RootCertStore::empty());
        for authority in files::certificates(dir, authorities)? {
            roots.add(authority).map_err(|_| Error::Unusable {
                dir: dir.to_owned(),
                cause: "ca.crt is damaged: one of its sections is no X.509 certificate".into(),
            })?;
        }
        Ok(Self { chain, key: files::private_key(dir, key)?, roots })
    }
}

fn read(dir: &Path) -> Result<Configs, Error> {
    configure(Material::read(dir)?).map_err(|cause| Error::Unusable {
        dir: dir.to_owned(),
        cause: cause.downcast_ref().map(explain).map_or(cause, Into::into),
    })
}

/// Named, since a program that links the client may have chosen another one for itself.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange; aws-lc, which has, takes minutes to build"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn configure(
    Material { chain, key, roots }: Material,
) -> Result<Configs, Box<dyn std::error::Error + Send + Sync>> {
    let (provider, roots) = (provider(), Arc::new(roots));
    let server = |clients| {
        ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.to_vec(), key.clone_key())
    };
    let certified = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
    let mut grpc = server(certified.clone())?;
    let mut client = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain.to_vec(), key.clone_key())?;
    grpc.alpn_protocols = vec![b"h2".to_vec()];
    client.alpn_protocols.clone_from(&grpc.alpn_protocols);
    let servers = [grpc, server(certified)?, server(WebPkiClientVerifier::no_client_auth())?];
    Ok(Configs { client: Arc::new(client), servers: servers.map(Arc::new) })
}
