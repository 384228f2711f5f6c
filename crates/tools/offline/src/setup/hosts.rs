//! The configuration files of a host that runs every role.

use std::{collections::BTreeMap, net::IpAddr};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, de::DeserializeOwned};

use super::{
    ADMIN, NODE,
    directory::{Directory, Readers},
};

/// A host name in lower case, or an IP address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Host(String);

/// What the directory says of a host.
#[derive(Deserialize)]
pub(super) struct Known {
    #[serde(skip)]
    pub(super) name: String,
    #[serde(rename = "node-id")]
    pub(super) id: i32,
    pub(super) controllers: Vec<String>,
}

#[derive(Deserialize)]
struct Settings {
    #[serde(default)]
    settings: toml::Table,
}

#[derive(Deserialize)]
struct Quorum {
    voters: Option<BTreeMap<String, String>>,
}

impl Host {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        if let Ok(address) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
            return if address.is_unspecified() {
                Err("nobody can connect to this address")
            } else {
                Ok(Self(address.to_string()))
            };
        }
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
        if text.len() <= 253
            && text.split('.').all(is_label)
            && !text.rsplit('.').next().is_some_and(is_number)
        {
            Ok(Self(text.to_ascii_lowercase()))
        } else {
            Err("expected one host name or IP address, without a port")
        }
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn controller_address(&self) -> String {
        self.at(9191)
    }

    fn at(&self, port: u16) -> String {
        format!("{}:{port}", self.in_address())
    }

    fn in_address(&self) -> String {
        if self.is_ipv6() { format!("[{}]", self.0) } else { self.0.clone() }
    }

    fn is_ipv6(&self) -> bool {
        self.0.contains(':')
    }

    /// The keys of a listener that other hosts connect to.
    fn listener(&self, table: &str, port: u16) -> String {
        let listen =
            if self.is_ipv6() { format!("{table}.listen = \"[::]:{port}\"\n") } else { String::new() };
        format!("{listen}{table}.advertised = \"{}\"\n", self.at(port))
    }
}

pub(super) fn in_directory(directory: &Directory) -> Result<Vec<Known>> {
    let known =
        |name: String| Ok(Known { name: name.clone(), ..parse(directory, &format!("{name}/broker.toml"))? });
    directory.those_with("broker.toml")?.into_iter().map(known).collect()
}

/// `is_founder`: its controller is one of those that create the cluster. `model`: the host whose settings it gets.
pub(super) fn write(
    directory: &mut Directory,
    host: &Host,
    id: i32,
    controllers: &[String],
    is_founder: bool,
    model: Option<&str>,
) -> Result<()> {
    let voters: Vec<_> = (1..).zip(controllers).map(|(id, address)| format!("{id} = {address:?}")).collect();
    let quorum = if is_founder { format!("voters = {{ {} }}", voters.join(", ")) } else { join(controllers) };
    let security =
        format!("tls.dir = \"/etc/semel/tls\"\n\n[settings]\nsemel.node.principals = \"CN={NODE}\"\n");
    let acls = format!(
        "authorizer.class.name = \"org.apache.kafka.metadata.authorizer.StandardAuthorizer\"\nsuper.users = \"User:CN={ADMIN}\"\n"
    );
    let coordinator = |role: &str, port: u16| {
        let grpc = host.listener("grpc", port);
        format!(
            "controllers = {controllers:?}\ncheckpoints = \"/var/lib/semel/{role}-coordinator\"\n{grpc}{security}"
        )
    };
    let files = [
        (
            "controller",
            format!(
                "node-id = {id}\ndata = \"/var/lib/semel/controller\"\n{quorum}\n{}{security}{acls}",
                host.listener("grpc", 9191)
            ),
        ),
        ("transaction-coordinator", coordinator("transaction", 9192)),
        ("group-coordinator", coordinator("group", 9193)),
        ("registry", format!("controllers = {controllers:?}\n{security}")),
        (
            "broker",
            format!(
                "node-id = {id}\nlog-dirs = [\"/var/lib/semel/broker\"]\ncontrollers = {controllers:?}\n{}{}{security}{acls}\
                 sasl.enabled.mechanisms = \"SCRAM-SHA-512\"\n",
                host.listener("kafka", 9092),
                host.listener("grpc", 9190)
            ),
        ),
    ];
    for (role, mut text) in files {
        if let Some(model) = model.filter(|model| directory.has(&format!("{model}/{role}.toml"))) {
            let Settings { settings } = parse(directory, &format!("{model}/{role}.toml"))?;
            let [old, new] = [&Host(model.to_owned()), host].map(|one| format!("//{}:", one.in_address()));
            text.truncate(text.find("[settings]").unwrap_or(text.len()));
            text += &format!("[settings]\n{}", lines("", &settings).replace(&old, &new));
        }
        directory.write(&format!("{}/{role}.toml", host.0), &text, Readers::Everybody)?;
    }
    Ok(())
}

/// A line for each setting, however its name was dotted.
fn lines(prefix: &str, table: &toml::Table) -> String {
    let line = |(name, value): (&String, &toml::Value)| match value {
        toml::Value::Table(inner) => lines(&format!("{prefix}{name}."), inner),
        value => format!("\"{prefix}{name}\" = {value}\n"),
    };
    table.iter().map(line).collect()
}

/// Changes only that line of each controller's file, so that edits stay.
pub(super) fn replace_voters(directory: &mut Directory) -> Result<()> {
    let hosts = directory.those_with("controller.toml")?;
    ensure!(
        !hosts.is_empty(),
        "{} has no HOST/controller.toml: copy each host's from /etc/semel into its directory",
        directory.path("").display()
    );
    for name in hosts.iter().map(|host| format!("{host}/controller.toml")) {
        let Quorum { voters: Some(voters) } = parse(directory, &name)? else { continue };
        let (text, join) = (directory.read(&name)?, join(&Vec::from_iter(voters.into_values())));
        let is_voters = |line: &str| line.split_once('=').is_some_and(|(key, _)| key.trim() == "voters");
        let text: String =
            text.lines().flat_map(|line| [if is_voters(line) { &join } else { line }, "\n"]).collect();
        ensure!(
            matches!(toml::from_str(&text), Ok(Quorum { voters: None })),
            "{name} does not have `voters` on one line: replace it with {join}"
        );
        directory.write(&name, &text, Readers::Everybody)?;
    }
    Ok(())
}

fn join(controllers: &[String]) -> String {
    format!("join = {controllers:?}")
}

fn parse<T: DeserializeOwned>(directory: &Directory, name: &str) -> Result<T> {
    toml::from_str(&directory.read(name)?)
        .with_context(|| format!("cannot read {}", directory.path(name).display()))
}
