//! The certificates of this process.
//!
//! They are the process's and no argument, so that no server or channel can be left out: once they are installed, all gRPC that it
//! serves or calls is TLS, unless `semel.tls.mode` says that the cluster is on its way there.

use std::sync::OnceLock;

use parking_lot::Mutex;
pub use semel_tls::{Error, Settings, Speaks, Tls};

use crate::identity::node::{self, Transport};

static OWN_SETTINGS: OnceLock<Settings> = OnceLock::new();
static OWN: OnceLock<Tls> = OnceLock::new();
static OF_LISTENERS: Mutex<Vec<Tls>> = Mutex::new(Vec::new());

/// To be called once, before anything listens or connects. `None`: plain text.
pub fn install(settings: Option<&Settings>) -> Result<(), Error> {
    if let Some(settings) = settings {
        let tls = Tls::load(settings)?;
        OWN.get_or_init(|| tls);
        OWN_SETTINGS.get_or_init(|| settings.clone());
    }
    Ok(())
}

/// How a node uses its certificates.
#[derive(Clone, Copy, Debug)]
pub struct Usage<'a> {
    /// The gRPC address that other nodes are told, if it is configured.
    pub advertised: Option<&'a str>,
    /// Whether it calls any node, itself included.
    pub is_client: bool,
    /// `--check-config`: whatever peers will refuse is an error.
    pub is_strict: bool,
}

/// Loads a node's certificates and verifies them as its peers will. Returns warnings for what a renewal may mend while it runs.
///
/// Errors: the files cannot be used, or the node could call no other.
pub fn check(settings: Option<&Settings>, usage: Usage<'_>) -> Result<Vec<String>, Error> {
    let Some(settings) = settings else { return Ok(Vec::new()) };
    Tls::load(settings)?;
    let flaws = semel_tls::inspect(settings, usage.advertised.map(crate::config::host_of))?;
    let is_fatal = flaws.iter().any(|flaw| usage.is_strict || flaw.is_server_only && usage.is_client);
    let messages: Vec<String> = flaws.into_iter().map(|flaw| flaw.message).collect();
    if is_fatal {
        return Err(Error::Unusable { dir: settings.dir.clone(), cause: messages.join("; ").into() });
    }
    let dir = settings.dir.display();
    Ok(messages
        .iter()
        .map(|message| format!("peers will refuse the certificate in {dir}: {message}"))
        .collect())
}

/// What was installed.
#[must_use]
pub fn own() -> Option<&'static Tls> {
    OWN.get()
}

/// The settings of the installed certificates.
#[must_use]
pub fn own_settings() -> Option<&'static Settings> {
    OWN_SETTINGS.get()
}

/// What this process calls others with; `None`: plain text.
#[must_use]
pub fn for_calls() -> Option<&'static Tls> {
    own().filter(|_| node::own().transport() != Transport::AcceptsTls)
}

/// Has a listener's own certificates watched as the node's are: health checks tell when they expire, and renewals are inspected for
/// `host`.
pub fn watch(tls: &Tls, host: &str) {
    tls.inspect_renewals(Some(host));
    OF_LISTENERS.lock().push(tls.clone());
}

/// The node's, and those that are [`watch`]ed.
#[must_use]
pub fn all() -> Vec<Tls> {
    own().into_iter().chain(OF_LISTENERS.lock().iter()).cloned().collect()
}
