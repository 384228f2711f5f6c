//! How this process tells the cluster's nodes from everybody else, and shows that it is one: by a shared secret, or by the subject of
//! a certificate. With neither, gRPC is *open*; with either it is *closed*.
//!
//! Like the certificates this is the process's and no argument, so that no server or channel can be left out.

mod secret_file;

use std::{
    io,
    path::PathBuf,
    sync::{Arc, LazyLock, OnceLock},
};

use semel_env::{Clock as _, RealClock};
use semel_metadata::{
    config::{InvalidConfig, Key, Role, StaticConfigs, broker::*, broker_setting, suggestion},
    listeners::Override,
};
use semel_sasl::node::{InvalidSecrets, Purpose};

use self::secret_file::SecretFile;
use crate::identity::tls::{self, Tls};

/// The HTTP header that lets a broker read schemas from the registry. It grants nothing else, because the registry may be another vendor's.
pub const SCHEMA_READER_HEADER: &str = "semel-schema-reader";

static OWN: OnceLock<Identity> = OnceLock::new();
static CLOCK: LazyLock<RealClock> = LazyLock::new(RealClock::new);

/// A node's settings for the security of gRPC. The default is open and in plain text.
#[derive(Debug, Default)]
pub struct Identity {
    secrets: Option<Arc<SecretFile>>,
    principals: Vec<String>,
    /// `semel.node.authentication=log`.
    pub only_logs: bool,
    transport: Transport,
    warnings: Vec<String>,
}

/// What gRPC speaks, by `tls.dir` and `semel.tls.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    /// The node has no certificates.
    #[default]
    Plain,
    /// It takes both, and calls in plain text.
    AcceptsTls,
    /// It takes both, and calls by TLS.
    PrefersTls,
    /// TLS only.
    Tls,
}

/// Why a node's settings for gRPC cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// A value is none of those that the setting has.
    #[error(transparent)]
    Value(#[from] InvalidConfig),
    /// A misspelt name would leave gRPC open.
    #[error("there is no setting {0:?}{near}", near = suggestion("broker", .0))]
    Unknown(String),
    /// The secret file cannot be read.
    #[error("cannot read semel.node.secret.file {}", path.display())]
    Read {
        /// As configured.
        path: PathBuf,
        /// What the system said.
        #[source]
        cause: io::Error,
    },
    /// The secret file has something else.
    #[error("semel.node.secret.file {} cannot be used", path.display())]
    Secrets {
        /// As configured.
        path: PathBuf,
        /// What is wrong.
        #[source]
        cause: InvalidSecrets,
    },
    /// Settings that do not fit together.
    #[error("{0}")]
    Conflict(&'static str),
    /// This setting promises what an open gRPC port would break.
    #[error(
        "{0} needs a node identity, or every gRPC caller could bypass it: set semel.node.secret.file (or semel.node.principals) \
         on every node; see docs/how-to/security.md"
    )]
    Required(&'static str),
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] tls::Error),
    /// The system refused a thread.
    #[error("cannot watch semel.node.secret.file")]
    Thread(#[source] io::Error),
}

impl Identity {
    /// Reads it from a node's own settings, and changes nothing.
    pub fn load(
        role: Role,
        settings: &StaticConfigs,
        certificates: Option<&tls::Settings>,
    ) -> Result<Self, IdentityError> {
        let is_misspelt = |name: &&String| {
            name.starts_with("semel.node.") && *name != "semel.node.id" && broker_setting(name).is_none()
        };
        if let Some(name) = settings.keys().find(is_misspelt) {
            return Err(IdentityError::Unknown(name.clone()));
        }
        let path = given(settings, SEMEL_NODE_SECRET_FILE)?;
        let mut identity = Self {
            secrets: path.map(|path| SecretFile::read(path.into()).map(Arc::new)).transpose()?,
            principals: subjects(&given(settings, SEMEL_NODE_PRINCIPALS)?.unwrap_or_default()),
            only_logs: given(settings, SEMEL_NODE_AUTHENTICATION)?.is_some_and(|mode| mode == "log"),
            transport: match (certificates, given(settings, SEMEL_TLS_MODE)?.as_deref()) {
                (None, None | Some("required")) => Transport::Plain,
                (None, Some(_)) => return Err(IdentityError::Conflict("semel.tls.mode needs tls.dir")),
                (Some(_), Some("accept")) => Transport::AcceptsTls,
                (Some(_), Some("prefer")) => Transport::PrefersTls,
                (Some(_), _) => Transport::Tls,
            },
            warnings: Vec::new(),
        };
        if let Some(setting) = needed_by(role, settings).filter(|_| !identity.is_closed()) {
            return Err(IdentityError::Required(setting));
        }
        if let Some(conflict) = identity.conflict(settings) {
            return Err(IdentityError::Conflict(conflict));
        }
        let subject = certificates.map(Tls::load).transpose()?.and_then(|tls| tls.subject());
        identity.warnings = identity.doubts(subject.as_deref());
        Ok(identity)
    }

    fn conflict(&self, settings: &StaticConfigs) -> Option<&'static str> {
        let has_principals = !self.principals.is_empty();
        if !has_principals && is_given(settings, SEMEL_NODE_PRINCIPALS) {
            Some("semel.node.principals does not list any subject")
        } else if !self.is_closed() && self.only_logs {
            Some("semel.node.authentication needs semel.node.secret.file or semel.node.principals")
        } else if has_principals && self.transport == Transport::Plain {
            Some("semel.node.principals needs tls.dir")
        } else if has_principals && self.secrets.is_none() && self.transport == Transport::AcceptsTls {
            Some(
                "with semel.tls.mode=accept this node connects to other nodes without its certificate: it needs \
                 semel.node.secret.file",
            )
        } else {
            None
        }
    }

    fn doubts(&self, subject: Option<&str>) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.only_logs {
            warnings.push(
                "semel.node.authentication is log: gRPC authentication is NOT enforced until this setting is removed".to_owned(),
            );
        }
        if matches!(self.transport, Transport::AcceptsTls | Transport::PrefersTls) {
            warnings
                .push("gRPC also accepts plaintext connections until semel.tls.mode is removed".to_owned());
        }
        if let Some(subject) =
            subject.filter(|own| self.is_closed() && self.secrets.is_none() && !self.is_node(own))
        {
            warnings.push(format!(
                "semel.node.principals does not include {subject}, the subject of this node's certificate: nodes with the same \
                 list refuse its calls"
            ));
        }
        warnings
    }

    /// What is doubtful, and does not keep the node from starting.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.clone()
    }

    /// To be called once, after [`tls::install`] and before anything listens or connects. From then on a change of the secret file
    /// counts within a second, and renewed certificates are inspected for this `usage`.
    pub fn install(self, usage: tls::Usage<'_>) -> Result<(), IdentityError> {
        if let Some(tls) = tls::own() {
            tls.inspect_renewals(usage.advertised.map(crate::config::host_of));
            // Without a secret, the subject is all that identifies this node to the others.
            if self.is_closed() && self.secrets.is_none() {
                tls.keep_subject_among(SEMEL_NODE_PRINCIPALS.name(), self.principals.clone());
            }
        }
        self.secrets.clone().map(SecretFile::watch).transpose().map_err(IdentityError::Thread)?;
        OWN.get_or_init(|| self);
        Ok(())
    }

    /// Whether the services between nodes take nodes only.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.secrets.is_some() || !self.principals.is_empty()
    }

    /// Whether it is closed, and refuses other callers instead of logging them.
    #[must_use]
    pub fn is_enforced(&self) -> bool {
        self.is_closed() && !self.only_logs
    }

    /// An identity with a secret and one node principal, for tests that have no certificates.
    pub fn unchecked(
        secret_file: &std::path::Path,
        principal: &str,
        transport: Transport,
    ) -> Result<Self, IdentityError> {
        let secrets = Some(Arc::new(SecretFile::read(secret_file.to_owned())?));
        Ok(Self { secrets, principals: vec![principal.to_owned()], transport, ..Self::default() })
    }

    /// What gRPC speaks.
    #[must_use]
    pub const fn transport(&self) -> Transport {
        self.transport
    }

    /// The `semel-node` header of a call. Empty without a secret: an open peer still learns that it is the odd one.
    #[must_use]
    pub fn header(&self) -> Option<String> {
        self.is_closed().then(|| {
            self.secrets.as_ref().map(|file| file.now().prove(Purpose::Node, CLOCK.now())).unwrap_or_default()
        })
    }

    /// Whether a caller's `semel-node` header was made with a secret of this node's.
    #[must_use]
    pub fn accepts(&self, header: &str) -> bool {
        self.secrets.as_ref().is_some_and(|file| file.now().verify(Purpose::Node, header, CLOCK.now()))
    }

    /// The value of [`SCHEMA_READER_HEADER`]; `None` without a secret.
    #[must_use]
    pub fn schema_reader_header(&self) -> Option<String> {
        self.secrets.as_ref().map(|file| file.now().prove(Purpose::SchemaReader, CLOCK.now()))
    }

    /// Whether a caller's [`SCHEMA_READER_HEADER`] was made with a secret of this node's.
    #[must_use]
    pub fn accepts_schema_reader(&self, header: &str) -> bool {
        self.secrets
            .as_ref()
            .is_some_and(|file| file.now().verify(Purpose::SchemaReader, header, CLOCK.now()))
    }

    /// Whether a certificate with this subject is a node's.
    #[must_use]
    pub fn is_node(&self, subject: &str) -> bool {
        self.principals.iter().any(|principal| principal == subject)
    }
}

/// What was installed; open if nothing was.
#[must_use]
pub fn own() -> &'static Identity {
    static OPEN: LazyLock<Identity> = LazyLock::new(Identity::default);
    OWN.get().unwrap_or_else(|| &OPEN)
}

/// Whether these settings close gRPC.
#[must_use]
pub fn closes(settings: &StaticConfigs) -> bool {
    is_given(settings, SEMEL_NODE_SECRET_FILE) || is_given(settings, SEMEL_NODE_PRINCIPALS)
}

/// What in these settings must not be used while gRPC is open, even if it is declared so.
#[must_use]
pub fn needed_by(role: Role, settings: &StaticConfigs) -> Option<&'static str> {
    if is_given(settings, AUTHORIZER_CLASS_NAME) {
        return Some(AUTHORIZER_CLASS_NAME.name());
    }
    let is_list =
        |name: &str| Override::parse(name).map_or(name, |own| own.setting) == SASL_ENABLED_MECHANISMS.name();
    let lists = settings.iter().filter(|(name, _)| role == Role::Broker && is_list(name));
    let mut mechanisms = lists.flat_map(|(_, list)| semel_model::input::list(list));
    mechanisms.find_map(|one| ["PLAIN", "OAUTHBEARER"].into_iter().find(|new| new.eq_ignore_ascii_case(one)))
}

fn is_given(settings: &StaticConfigs, key: Key<String>) -> bool {
    settings.get(key.name()).is_some_and(|value| !value.trim().is_empty())
}

/// In its canonical form; an empty value is none.
fn given(settings: &StaticConfigs, key: Key<String>) -> Result<Option<String>, InvalidConfig> {
    let value = settings.get(key.name()).filter(|_| is_given(settings, key));
    value.zip(broker_setting(key.name())).map(|(value, setting)| setting.canonical(value)).transpose()
}

/// A list of subjects as certificates have them: without `User:`, and without the spaces that people type after commas.
fn subjects(list: &str) -> Vec<String> {
    let subject = |entry: &str| {
        let entry = entry.trim();
        let names = split_unescaped(entry.strip_prefix("User:").unwrap_or(entry), ',');
        names.map(str::trim_start).collect::<Vec<_>>().join(",")
    };
    split_unescaped(list, ';').map(subject).filter(|subject| !subject.is_empty()).collect()
}

fn split_unescaped(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    text.split(move |c| {
        let splits = c == separator && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        splits
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(role: Role, setting: &str) -> String {
        let (name, value) = setting.split_once('=').unwrap();
        let loaded = Identity::load(role, &[(name.to_owned(), value.to_owned())].into(), None);
        loaded.err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn what_was_meant_to_close_grpc_never_leaves_it_open() {
        for (setting, expected) in [
            ("semel.node.secret.fil=/s", "did you mean semel.node.secret.file?"),
            ("semel.node.secret.file=no/such/file", "cannot read semel.node.secret.file no/such/file"),
            ("semel.node.principals=CN=node", "needs tls.dir"),
            ("semel.node.principals=;User:", "does not list any subject"),
            ("semel.node.authentication=LOG", "needs semel.node.secret.file"),
            ("semel.node.authentication=off", "invalid value off"),
            ("semel.tls.mode=accept", "needs tls.dir"),
            ("authorizer.class.name=x", "authorizer.class.name needs a node identity"),
        ] {
            for role in [Role::Broker, Role::Controller, Role::GroupCoordinator] {
                assert!(refusal(role, setting).contains(expected), "{setting}: {}", refusal(role, setting));
            }
        }
        let tokens = "listener.name.a.sasl.enabled.mechanisms=SCRAM-SHA-256, oauthbearer";
        assert!(refusal(Role::Broker, tokens).starts_with("OAUTHBEARER needs a node identity"));
        assert_eq!(refusal(Role::Controller, tokens), "");
        assert_eq!(refusal(Role::Broker, "sasl.enabled.mechanisms=SCRAM-SHA-256"), "");
    }

    #[test]
    fn subjects_are_read_as_people_type_them() {
        assert_eq!(subjects(r"User:CN=a, O=b\, c; CN=d\;e ;"), [r"CN=a,O=b\, c", r"CN=d\;e"]);
    }
}
