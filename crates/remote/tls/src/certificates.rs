//! Certificates, as their files have them now.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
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

use crate::{ClientOptions, Roots, files, inspect::explain, subject};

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
    /// Its own protocol, with everybody; a certificate is asked for, and must be of a trusted authority if one is shown.
    ToRequested,
    /// HTTP/2, with the same clients.
    GrpcRequested,
}

/// Which of the files are needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// All: it is server and client.
    Node,
    /// `ca.crt` only to verify clients.
    Listener,
    /// `tls.crt` and `tls.key` only to log in by them.
    Client,
    /// `ca.crt` alone.
    Anonymous,
}

/// One's own certificate, and the authorities that one trusts. Cheap to clone; all clones are one.
#[derive(Clone)]
pub struct Tls {
    pub(crate) dir: Arc<Path>,
    pub(crate) server_name: Option<ServerName<'static>>,
    pub(crate) purpose: Purpose,
    loaded: Arc<Mutex<(Stamps, Configs)>>,
    /// Set if renewals are inspected: the host that peers connect to, where it is known.
    inspected_for: Arc<OnceLock<Option<String>>>,
    /// Set if peers accept only some subjects: the setting that lists them, and the subjects.
    accepted_subjects: Arc<OnceLock<(&'static str, Vec<String>)>>,
}

/// When each file was written, and its size.
type Stamps = [Option<(SystemTime, u64)>; 3];

#[derive(Clone)]
pub(crate) struct Configs {
    pub(crate) client: Arc<ClientConfig>,
    /// In the order of [`Speaks`]; `None` where a file for it is missing.
    pub(crate) servers: [Option<Arc<ServerConfig>>; 5],
    subject: Option<Arc<str>>,
}

impl Tls {
    /// Reads the files. They are looked at again for each new connection, so renewing them needs no restart.
    pub fn load(settings: &Settings) -> Result<Self, Error> {
        Self::load_for(Purpose::Node, settings)
    }

    /// As [`load`](Self::load), for a client: it needs `ca.crt` only, and shows `tls.crt` if that and `tls.key` are there.
    pub fn load_client(settings: &Settings) -> Result<Self, Error> {
        Self::load_for(Purpose::Client, settings)
    }

    /// As [`load_client`](Self::load_client), but it never shows a certificate: for a client that acts for others.
    pub fn load_anonymous(settings: &Settings) -> Result<Self, Error> {
        Self::load_for(Purpose::Anonymous, settings)
    }

    /// As [`load`](Self::load), for a listener with certificates of its own. `ca.crt` has the CAs of its clients, and need not
    /// have issued `tls.crt`; without it only [`Speaks::ToAnybody`] takes connections.
    pub fn load_listener(settings: &Settings) -> Result<Self, Error> {
        Self::load_for(Purpose::Listener, settings)
    }

    /// Whether it has the files for such a listener.
    #[must_use]
    pub fn can_serve(&self, speaks: Speaks) -> bool {
        self.configs().servers[speaks as usize].is_some()
    }

    /// The subject of its own certificate, in the form of [`Socket::peer_subject`](crate::Socket::peer_subject).
    #[must_use]
    pub fn subject(&self) -> Option<Arc<str>> {
        self.configs().subject
    }

    /// From now on the [`flaws`](Self::flaws) of renewed certificates are logged.
    pub fn inspect_renewals(&self, host: Option<&str>) {
        self.inspected_for.get_or_init(|| host.map(str::to_owned));
    }

    /// From now on a certificate with one of these `subjects` is not replaced by one with another. Errors name the `setting`.
    pub fn keep_subject_among(&self, setting: &'static str, subjects: Vec<String>) {
        self.accepted_subjects.get_or_init(|| (setting, subjects));
    }

    /// Reads the files as the successors of `current`.
    pub(crate) fn read_renewal(&self, current: &Configs) -> Result<Configs, Error> {
        let renewed = read(&self.dir, self.purpose)?;
        let Some((setting, subjects)) = self.accepted_subjects.get() else { return Ok(renewed) };
        let is_listed =
            |configs: &Configs| subjects.iter().any(|one| configs.subject.as_deref() == Some(one));
        // A node that runs with an unlisted subject has peers with another list, and must still be able to renew.
        if is_listed(&renewed) || !is_listed(current) {
            return Ok(renewed);
        }
        let cause = format!(
            "tls.crt has the subject {:?}, which is not in {setting} ({}), so other nodes would refuse this node",
            renewed.subject.as_deref().unwrap_or_default(),
            subjects.join(";")
        );
        Err(Error::Unusable { dir: self.dir.to_path_buf(), cause: cause.into() })
    }

    fn load_for(purpose: Purpose, settings: &Settings) -> Result<Self, Error> {
        let name = |name: &String| name.clone().try_into().map_err(|_| Error::ServerName(name.clone()));
        Ok(Self {
            dir: settings.dir.as_path().into(),
            server_name: settings.server_name.as_ref().map(name).transpose()?,
            purpose,
            loaded: Arc::new(Mutex::new((stamps(&settings.dir), read(&settings.dir, purpose)?))),
            inspected_for: Arc::default(),
            accepted_subjects: Arc::default(),
        })
    }

    pub(crate) fn configs(&self) -> Configs {
        let now = stamps(&self.dir);
        let (seen, configs) = &mut *self.loaded.lock();
        if now != *seen {
            match self.read_renewal(configs) {
                Ok(renewed) => {
                    tracing::info!(dir = %self.dir.display(), "certificates renewed");
                    (*seen, *configs) = (now, renewed);
                    self.log_flaws();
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

    /// They are used all the same: the previous ones may be about to expire, and peers may have another `ca.crt`.
    fn log_flaws(&self) {
        let Some(host) = self.inspected_for.get() else { return };
        for flaw in self.flaws(host.as_deref()).unwrap_or_default() {
            tracing::warn!(dir = %self.dir.display(), flaw = flaw.message, "peers will refuse the renewed certificate");
        }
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

/// The contents of the three files. One that is missing and not needed counts as empty.
pub(crate) struct Material {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    key: Option<PrivateKeyDer<'static>>,
    pub(crate) roots: RootCertStore,
}

impl Material {
    pub(crate) fn read(dir: &Path, purpose: Purpose) -> Result<Self, Error> {
        let [chain, key, authorities] = FILES;
        let mut material = Self { chain: Vec::new(), key: None, roots: RootCertStore::empty() };
        // Half a pair is a mistake, and must not turn a user into nobody.
        let has_own = match purpose {
            Purpose::Node | Purpose::Listener => true,
            Purpose::Client => !is_absent(dir, chain) || !is_absent(dir, key),
            Purpose::Anonymous => false,
        };
        if has_own {
            material.chain = files::certificates(dir, chain)?;
        }
        if purpose != Purpose::Listener || !is_absent(dir, authorities) {
            for authority in files::certificates(dir, authorities)? {
                material.roots.add(authority).map_err(|_| Error::Unusable {
                    dir: dir.to_owned(),
                    cause: "ca.crt is damaged: one of its sections is not an X.509 certificate".into(),
                })?;
            }
        }
        material.key = has_own.then(|| files::private_key(dir, key)).transpose()?;
        Ok(material)
    }
}

pub(crate) fn is_absent(dir: &Path, name: &str) -> bool {
    dir.join(name).try_exists().is_ok_and(|exists| !exists)
}

fn read(dir: &Path, purpose: Purpose) -> Result<Configs, Error> {
    configure(Material::read(dir, purpose)?).map_err(|cause| Error::Unusable {
        dir: dir.to_owned(),
        cause: cause.downcast_ref().map(explain).map_or(cause, Into::into),
    })
}

/// The cryptography of all of Semel's TLS. Named, since a program that links the client may have chosen another one for itself.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange; aws-lc, which has, takes minutes to build"
)]
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn configure(
    Material { chain, key, roots }: Material,
) -> Result<Configs, Box<dyn std::error::Error + Send + Sync>> {
    let (provider, roots) = (provider(), Arc::new(roots));
    let http2 = || vec![b"h2".to_vec()];
    let identity = key.as_ref().map(|key| (chain.clone(), key.clone_key()));
    let mut client =
        ClientOptions { identity, ..ClientOptions::trusting(Roots::of_anchors(roots.clone())) }.build()?;
    client.alpn_protocols = http2();

    let verifier = || WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
    let required = (!roots.is_empty()).then(|| verifier().build()).transpose()?;
    let requested = (!roots.is_empty()).then(|| verifier().allow_unauthenticated().build()).transpose()?;
    let kinds = [
        (Speaks::Grpc, required.clone(), http2()),
        (Speaks::ToCertified, required, Vec::new()),
        (Speaks::ToAnybody, Some(WebPkiClientVerifier::no_client_auth()), Vec::new()),
        (Speaks::ToRequested, requested.clone(), Vec::new()),
        (Speaks::GrpcRequested, requested, http2()),
    ];
    let mut servers = [const { None }; 5];
    for (speaks, clients, protocols) in kinds {
        let Some((clients, key)) = clients.zip(key.as_ref()) else { continue };
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.clone(), key.clone_key())?;
        server.alpn_protocols = protocols;
        servers[speaks as usize] = Some(Arc::new(server));
    }
    let subject = chain.first().and_then(|own| subject::of(own)).map(Arc::from);
    Ok(Configs { client: Arc::new(client), servers, subject })
}
