//! The credentials file, a Kafka `client.properties`. No type that holds a secret has `Debug`, and no error quotes the file.

mod jaas;
mod pem;
mod sasl;
mod settings;
pub(crate) mod tls;

use std::{collections::BTreeMap, path::Path, sync::Arc};

use rustls::ClientConfig;
use tokio::{task::spawn_blocking, time::timeout};

pub(crate) use self::sasl::Login;
use self::settings::Settings;
use crate::kafka_client::{Endpoint, Error, cluster::normalized, handshake::CONNECT_TIMEOUT};

/// How to secure a connection. The default is plaintext without a login.
#[derive(Default)]
pub(crate) struct Credentials {
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) login: Option<Login>,
}

impl Credentials {
    /// Reads the endpoint's file, and the files that it refers to.
    pub(crate) async fn load(endpoint: &Endpoint) -> Result<Self, Error> {
        read(endpoint, Self::from_settings).await
    }

    fn from_settings(settings: &Settings) -> Result<Self, String> {
        let (has_tls, has_sasl) = match settings
            .get("security.protocol")
            .map(str::to_ascii_uppercase)
            .as_deref()
        {
            Some("PLAINTEXT") => (false, false),
            Some("SSL") => (true, false),
            Some("SASL_PLAINTEXT") => (false, true),
            Some("SASL_SSL") => (true, true),
            None if !settings.of_registry().is_empty() => (false, false),
            _ => return Err("set security.protocol to PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL".to_owned()),
        };
        // Java ignores them, but they show that somebody expects encryption or a login.
        let ignores_unused = settings.get("semel.ignore.unused.settings") == Some("true");
        for (is_used, prefix, protocol) in [(has_tls, "ssl.", "SSL"), (has_sasl, "sasl.", "SASL_PLAINTEXT")] {
            if !is_used
                && !ignores_unused
                && let Some(name) = settings.first_with_prefix(prefix)
            {
                return Err(format!(
                    "{name} has no effect unless security.protocol is {protocol} or SASL_SSL; to ignore it as Java does, add semel.ignore.unused.settings=true"
                ));
            }
        }
        Ok(Self {
            tls: has_tls.then(|| tls::config(settings).map(Arc::new)).transpose()?,
            login: has_sasl.then(|| Login::from_settings(settings)).transpose()?,
        })
    }
}

pub(crate) async fn registry_properties(endpoint: &Endpoint) -> Result<BTreeMap<String, String>, Error> {
    read(endpoint, |settings| Ok(settings.of_registry())).await
}

pub(crate) async fn allow_any_server(endpoint: &Endpoint) -> Result<bool, Error> {
    read(endpoint, |settings| {
        Ok(settings.get("sasl.mechanism").is_some() && settings.get_even_empty("bootstrap.servers").is_none())
    })
    .await
}

/// Reads and interprets the endpoint's file on a blocking thread.
async fn read<T: Default + Send + 'static>(
    endpoint: &Endpoint,
    interpret: fn(&Settings) -> Result<T, String>,
) -> Result<T, Error> {
    let Endpoint { credentials: name, credentials_dir: dir, bootstrap_servers, .. } = endpoint.clone();
    if name.is_empty() {
        return Ok(T::default());
    }
    if name.starts_with('.') || !name.bytes().all(|c| c.is_ascii_alphanumeric() || b"._-".contains(&c)) {
        let message = "a credentials name may contain only letters, digits, '.', '_' and '-', and must not start with '.'";
        return Err(Error::permanent(message.to_owned()));
    }
    if dir.is_empty() {
        return Err(Error::permanent(format!(
            "set semel.mirror.credentials.dir on every broker to the directory that contains {name}.properties"
        )));
    }
    let path = Path::new(&dir).join(format!("{name}.properties"));
    let context = format!("cannot use the credentials file {}", path.display());
    let task = spawn_blocking(move || {
        let settings = Settings::read(&path)?;
        check_servers(&settings, &bootstrap_servers)?;
        interpret(&settings)
    });
    match timeout(CONNECT_TIMEOUT, task).await {
        Ok(Ok(result)) => result.map_err(|cause| Error::permanent(format!("{context}: {cause}"))),
        Ok(Err(_)) | Err(_) => {
            Err(Error::unavailable(format!("{context}: reading it did not finish in time")))
        }
    }
}

/// Keeps a user who may create mirrors from sending the secret to a server of their own.
fn check_servers(settings: &Settings, servers: &[String]) -> Result<(), String> {
    let Some(allowed) = settings.get_even_empty("bootstrap.servers") else { return Ok(()) };
    let allowed: Result<Vec<_>, _> = semel_model::input::list(allowed).map(normalized).collect();
    let allowed = allowed.map_err(|_| "bootstrap.servers must be a list of HOST:PORT")?;
    match servers.iter().find(|server| !normalized(server).is_ok_and(|server| allowed.contains(&server))) {
        Some(server) => Err(format!("its bootstrap.servers does not list {server:?}")),
        None => Ok(()),
    }
}
