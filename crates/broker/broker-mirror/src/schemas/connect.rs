//! Where the two registries are, and how to log in to them.

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
};

use semel_metadata::{
    config::broker::{
        SEMEL_SCHEMA_REGISTRY_CA_FILE as CA_FILE, SEMEL_SCHEMA_REGISTRY_PASSWORD_FILE as PASSWORD_FILE,
        SEMEL_SCHEMA_REGISTRY_URL as URL, SEMEL_SCHEMA_REGISTRY_USERNAME as USERNAME,
    },
    mirror::MirrorSpec,
};
use semel_node::identity::{node as identity, tls};
use semel_registry_client::{Authorization, Error, ErrorKind, Registry};
use tokio::task::spawn_blocking;

use crate::{catalog::Side, kafka_client::Cluster, node::Node};

const PASSWORD_BYTES_MAX: u64 = 64 << 10;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Addresses {
    source: Address,
    here: Address,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Address {
    urls: String,
    ca_file: Option<PathBuf>,
    login: Option<Authorization>,
}

impl Addresses {
    /// Reads the files each time, so that a new password needs no restart.
    pub(super) async fn read(node: &Node, cluster: &Cluster, spec: &MirrorSpec) -> Result<Self, String> {
        let properties = cluster.properties().await.map_err(|error| error.to_string())?;
        let dir = Path::new(&cluster.endpoint().credentials_dir);
        let source = Address::of_source(&spec.schema_registry_url, &properties, dir)
            .map_err(|cause| format!("credentials '{}': {cause}", spec.credentials))?;
        Ok(Self { source, here: Address::of_broker(node).await? })
    }

    pub(super) fn client(&self, side: Side) -> Result<Registry, String> {
        let is_here = matches!(side, Side::Here);
        let Address { urls, ca_file, login } = if is_here { &self.here } else { &self.source };
        let mut registry = Registry::new(urls, ca_file.clone()).map_err(|error| error.message)?;
        registry.require_whole().map_err(|error| explain(side, &error))?;
        if is_here && login.is_none() {
            registry = registry
                .with_header(identity::SCHEMA_READER_HEADER, || identity::own().schema_reader_header());
        }
        if is_here && let Some(own) = tls::own_settings() {
            registry = registry.with_cluster_tls(own.clone(), login.is_none());
        }
        Ok(registry.with_authorization(login.clone()))
    }
}

impl Address {
    fn of_source(urls: &str, properties: &BTreeMap<String, String>, dir: &Path) -> Result<Self, String> {
        let (mut bound_to, mut ca_file, mut logins) = (None, None, Vec::new());
        for (name, value) in properties.iter().filter(|(_, value)| !value.is_empty()) {
            let require = |only: &str| {
                if value.eq_ignore_ascii_case(only) { Ok(()) } else { Err(format!("{name} must be {only}")) }
            };
            match name.strip_prefix("schema.registry.").unwrap_or(name) {
                "url" => bound_to = Some(value),
                "basic.auth.credentials.source" => require("USER_INFO")?,
                "basic.auth.user.info" => {
                    let (user, password) =
                        value.split_once(':').ok_or_else(|| format!("{name} must be USER:PASSWORD"))?;
                    logins.push(Authorization::basic(user, password));
                }
                "bearer.auth.credentials.source" => require("STATIC_TOKEN")?,
                "bearer.auth.token" => {
                    logins.push(Authorization::bearer(value).map_err(|error| error.message)?)
                }
                "ssl.truststore.type" => require("PEM")?,
                "ssl.truststore.location" => ca_file = Some(dir.join(value)),
                _ => return Err(format!("{name} is not supported")),
            }
        }
        logins.dedup();
        // Whoever may create a mirror must not be able to send the file's secret to a server of their own.
        match bound_to {
            Some(bound_to) if !instances(bound_to).eq(instances(urls)) => {
                Err("--schema-registry must equal the file's schema.registry.url".to_owned())
            }
            None if !logins.is_empty() => {
                Err("add schema.registry.url; the registry's login is sent only to that URL".to_owned())
            }
            _ if logins.len() > 1 => Err("the file has several logins for the schema registry".to_owned()),
            _ => Ok(Self { urls: urls.to_owned(), ca_file, login: logins.pop() }),
        }
    }

    async fn of_broker(node: &Node) -> Result<Self, String> {
        let settings = &node.membership.settings;
        // The context is the one that brokers validate with.
        let whole = |url: &str| url.rsplit_once("/contexts/").map_or(url, |(whole, _)| whole).to_owned();
        let urls = Vec::from_iter(settings.value(URL).iter().map(|url| whole(url))).join(",");
        if urls.is_empty() {
            return Err(format!(
                "this cluster has no schema registry to copy to; start one, and set {} on every broker",
                URL.name()
            ));
        }
        let [ca_file, user, path] = [CA_FILE, USERNAME, PASSWORD_FILE].map(|key| settings.value(key));
        let mut login = None;
        if !user.is_empty() {
            let read =
                spawn_blocking(move || semel_model::input::read_text(File::open(path)?, PASSWORD_BYTES_MAX));
            let text = read.await.unwrap_or_else(|error| Err(error.into()));
            let text = text.map_err(|error| format!("cannot read {}: {error}", PASSWORD_FILE.name()))?;
            login = Some(Authorization::basic(&user, semel_model::input::password(&text)));
        }
        Ok(Self { urls, ca_file: (!ca_file.is_empty()).then(|| ca_file.into()), login })
    }
}

/// A failed call as a line for operators.
pub(super) fn explain(side: Side, error: &Error) -> String {
    let (whose, advice) = match side {
        Side::Source => (
            "the source's",
            "; check basic.auth.user.info in the mirror's credentials file, and that user's permissions",
        ),
        Side::Here => (
            "this cluster's",
            "; set semel.schema.registry.username on every broker to a user with Alter and AlterConfigs on the cluster, and Write, Delete and AlterConfigs on all topics",
        ),
    };
    let advice =
        if matches!(error.kind, ErrorKind::Unauthenticated | ErrorKind::Denied) { advice } else { "" };
    format!("{whose} schema registry: {:.500}{advice}", error.message)
}

fn instances(urls: &str) -> impl Iterator<Item = &str> {
    semel_model::input::list(urls).map(|url| url.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_goes_only_to_the_url_in_its_file() {
        let login = |urls, bound_to| {
            let file = [("basic.auth.user.info", "u:p:q"), ("schema.registry.url", bound_to)];
            let file = file.map(|(name, value): (&str, &str)| (name.to_owned(), value.to_owned())).into();
            Address::of_source(urls, &file, Path::new("")).map(|address| address.login)
        };
        assert_eq!(login("https://a/", "https://a"), Ok(Some(Authorization::basic("u", "p:q"))));
        for other in ["http://a", "https://a.b", "https://a,https://b"] {
            assert!(login(other, "https://a").unwrap_err().contains("must equal"));
        }
        assert!(login("https://a", "").unwrap_err().starts_with("add schema.registry.url"));
    }
}
