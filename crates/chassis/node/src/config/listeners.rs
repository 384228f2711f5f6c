//! Kafka's named listeners, mapped onto a broker's Kafka listeners and gRPC.
//!
//! Nothing that asks for SSL or SASL comes up without it. gRPC takes the place of the controller listener, and carries what goes
//! between brokers.

use std::{collections::BTreeMap, net::SocketAddr};

use semel_metadata::{
    config::broker::{
        ADVERTISED_LISTENERS, LISTENER_SECURITY_PROTOCOL_MAP, LISTENERS, SASL_ENABLED_MECHANISMS,
        SEMEL_NODE_SECRET_FILE,
    },
    listeners::{GRPC, Override, TLS_DIR},
};

use super::{
    key::{address, host_of, template},
    sources::{Origin, Setting, Sources},
};

const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
const KAFKA_PORT: u16 = 9092;
const SET_TLS: &str =
    "set semel.tls.dir (in TOML: dir in [tls]) to a folder with tls.crt, tls.key and ca.crt as PEM";

/// `listeners`, `advertised.listeners`, and the settings that give their names a meaning.
#[derive(Debug)]
pub struct Listeners {
    bound: Vec<Listener>,
    advertised: Vec<Listener>,
    controller_names: Option<Setting>,
    /// `inter.broker.listener.name`, or else `security.inter.broker.protocol`.
    inter_broker: Option<Setting>,
    protocol_map: Option<Setting>,
}

#[derive(Debug)]
struct Listener {
    /// In upper case.
    name: String,
    /// The host may be empty.
    address: String,
    from: Setting,
}

impl Listeners {
    pub(super) fn take(sources: &mut Sources) -> Self {
        let protocol = sources.take_setting("security.inter.broker.protocol");
        let protocol_map = sources.take_setting("listener.security.protocol.map");
        Self {
            bound: take_list(sources, "listeners", protocol_map.is_some()),
            advertised: take_list(sources, "advertised.listeners", protocol_map.is_some()),
            controller_names: sources.take_setting("controller.listener.names"),
            inter_broker: sources.take_setting("inter.broker.listener.name").or(protocol),
            protocol_map,
        }
    }

    /// Offers a listener for clients to `kafka.listen` and `kafka.advertised`.
    ///
    /// With `listener.security.protocol.map`, or with several in a properties file, the listeners are *named*: each but the
    /// controller's is opened and speaks exactly its protocol. The first is offered, and the three settings go back among the others,
    /// in a normal form. Otherwise there is one, which speaks by `tls.dir` and `sasl.enabled.mechanisms`: an earlier version passed
    /// over `listeners`, and a secured cluster must not get a plain port by an upgrade.
    ///
    /// `has_run`: the node has data. Then security that it lacks is a warning where the setting was once ignored, and the listener
    /// is not opened.
    pub fn offer_kafka(&self, sources: &mut Sources, has_run: bool) {
        check_schemes(sources, "kafka");
        let all = if self.bound.is_empty() { &self.advertised } else { &self.bound };
        let (controllers, inter_broker) = (self.controller_names(), self.inter_broker_name());
        let candidates = || all.iter().filter(|one| !controllers.contains(&one.name));
        let several_in_properties =
            candidates().nth(1).is_some_and(|one| matches!(one.from.origin, Origin::Properties(..)));
        if !self.bound.is_empty()
            && (self.protocol_map.is_some() || several_in_properties)
            && candidates().next().is_some()
        {
            return self.offer_named(sources, &candidates().collect::<Vec<_>>());
        }
        let Some(served) = candidates().find(|one| one.name != inter_broker).or_else(|| candidates().next())
        else {
            if let Some(first) = self.bound.first() {
                sources.reject(&first.from, "it has no listener for Kafka clients".to_owned());
            } else if let Some((map, protocol)) = self.protocol_map.as_ref().zip(self.protocol("PLAINTEXT"))
                && let Some(remedy) = lacking(sources, protocol)
            {
                insecure(
                    sources,
                    map,
                    format!("the default listener requires {protocol}: {remedy}"),
                    has_run,
                );
            }
            return;
        };
        for name in ["sasl.enabled.mechanisms", "ssl.client.auth"] {
            if let Some(own) =
                sources.take_setting(&format!("listener.name.{}.{name}", served.name.to_lowercase()))
            {
                sources.take_setting(name);
                sources.set_setting(name, &own.value, own.as_origin());
            }
        }
        let Some(protocol) = self.protocol(&served.name) else {
            let message =
                format!("listener.security.protocol.map must map {} to one of {PROTOCOLS:?}", served.name);
            return sources.reject(&served.from, message);
        };
        if let Some(remedy) = lacking(sources, protocol) {
            let message = format!("listener {} requires {protocol}: {remedy}", served.name);
            return insecure(sources, &served.from, message, has_run);
        }
        let spoken = PROTOCOLS[usize::from(has_tls(sources)) + 2 * usize::from(has_sasl(sources))];
        if spoken != protocol {
            sources.warn(format!(
                "listener {} is declared as {protocol} but uses {spoken}: tls.dir and sasl.enabled.mechanisms determine the protocol",
                served.name
            ));
        }
        for other in candidates().filter(|one| !std::ptr::eq(*one, served)) {
            sources.warn(format!(
                "listener {}://{} is not opened, only {}: to open several, set listeners and listener.security.protocol.map",
                other.name, other.address, served.name
            ));
        }
        self.offer(sources, &served.name, "kafka.listen", "kafka.advertised");
    }

    fn offer_named(&self, sources: &mut Sources, served: &[&Listener]) {
        let (mut bound, mut advertised, mut protocols) = (Vec::new(), Vec::new(), Vec::new());
        for (at, Listener { name, address, from }) in served.iter().enumerate() {
            let protocol = self.checked_protocol(sources, name, &served[..at]);
            let protocol = protocol.unwrap_or_else(|message| {
                sources.refuse(&from.origin, &from.name, message);
                ""
            });
            let any = if host_of(address).is_empty() { "0.0.0.0" } else { "" };
            bound.push(format!("{name}://{any}{address}"));
            protocols.push(format!("{name}:{protocol}"));
            if at == 0 {
                self.offer(sources, name, "kafka.listen", "kafka.advertised");
            } else if let Some((address, _)) = self.advertised(sources, name) {
                advertised.push(format!("{name}://{address}"));
            }
        }
        let controllers = self.controller_names();
        for told in self.advertised.iter().filter(|told| find(&self.bound, &told.name).is_none()) {
            if !controllers.contains(&told.name) {
                let message = format!("{} is not among listeners", told.name);
                sources.refuse(&told.from.origin, &told.from.name, message);
            }
        }
        let origin = |from: Option<&Setting>| from.unwrap_or(&served[0].from).origin.clone();
        sources.set_setting(LISTENERS.name(), &bound.join(","), origin(None));
        sources.set_setting(
            LISTENER_SECURITY_PROTOCOL_MAP.name(),
            &protocols.join(","),
            origin(self.protocol_map.as_ref()),
        );
        if !advertised.is_empty() {
            let origin = origin(self.advertised.first().map(|told| &told.from));
            sources.set_setting(ADVERTISED_LISTENERS.name(), &advertised.join(","), origin);
        }
    }

    /// Errors: why a named listener cannot be opened.
    fn checked_protocol(
        &self,
        sources: &Sources,
        name: &str,
        earlier: &[&Listener],
    ) -> Result<&'static str, String> {
        if name == GRPC || name.is_empty() {
            return Err(format!("a listener cannot be named {name:?}"));
        }
        if earlier.iter().any(|one| one.name == name) {
            return Err(format!("it lists {name} twice"));
        }
        let protocol = self.protocol(name).ok_or_else(|| {
            format!("listener.security.protocol.map must map {name} to one of {PROTOCOLS:?}")
        })?;
        let own = |setting: &str| {
            let is_own = |one: &&Setting| {
                Override::parse(&one.name).is_some_and(|own| own.setting == setting && own.is_for(name))
            };
            sources.settings().find(is_own).map(|one| semel_model::input::list(&one.value).next().is_some())
        };
        let has_tls = own(TLS_DIR) == Some(true) || has_tls(sources);
        let has_sasl = own(SASL_ENABLED_MECHANISMS.name()).unwrap_or_else(|| has_sasl(sources));
        remedy(protocol, has_tls, has_sasl)
            .map_or(Ok(protocol), |remedy| Err(format!("listener {name} requires {protocol}: {remedy}")))
    }

    /// Offers the controller's listener to `grpc.listen` and `grpc.advertised`.
    pub fn offer_controller(&self, sources: &mut Sources) {
        let names = self.controller_names();
        let mut own = names.iter().filter_map(|name| find(&self.bound, name));
        let Some(served) = own.next() else {
            if let Some(first) = self.bound.first() {
                let message = format!("it has none of controller.listener.names ({})", names.join(","));
                sources.refuse(&first.from.origin, &first.from.name, message);
            }
            return;
        };
        for other in own {
            sources.warn(format!(
                "listener {} is not opened: a controller has only one listener, which is {}",
                other.name, served.name
            ));
        }
        self.offer(sources, &served.name, "grpc.listen", "grpc.advertised");
    }

    /// Makes the hosts of the inter-broker listener the defaults of gRPC, which replication uses.
    pub fn derive_grpc_hosts(&self, sources: &mut Sources) {
        let (controllers, inter_broker) = (self.controller_names(), self.inter_broker_name());
        let host = |all: &[Listener]| {
            let one = find(all, &inter_broker)
                .or_else(|| all.iter().find(|one| !controllers.contains(&one.name)))?;
            let counts = !is_any_host(&one.address) && !one.from.was_once_ignored();
            counts.then(|| (host_of(&one.address).to_owned(), one.from.as_origin()))
        };
        let bound = host(&self.bound);
        if let Some((host, origin)) = bound.clone() {
            sources.set_default("grpc.listen", &host, origin);
        }
        // gRPC that is bound to one address of its own is reached there.
        let is_elsewhere = sources.origin("grpc.listen").is_some()
            && sources.value("grpc.listen").is_some_and(|address| !is_any_host(&address));
        if let Some((host, origin)) = host(&self.advertised).or(bound).filter(|_| !is_elsewhere) {
            sources.set_default("grpc.advertised", &host, origin);
        }
    }

    /// Refuses plain gRPC where the controller or inter-broker listener asks for SSL or SASL. `has_run`: as for
    /// [`offer_kafka`](Self::offer_kafka).
    pub fn secure_grpc(&self, sources: &mut Sources, has_run: bool) {
        check_schemes(sources, "grpc");
        if has_tls(sources) {
            return;
        }
        let controllers = self.controller_names().into_iter().map(|name| (name, &self.controller_names));
        for (name, named_by) in controllers.chain([(self.inter_broker_name(), &self.inter_broker)]) {
            let Some(from) = named_by.as_ref().or(self.protocol_map.as_ref()) else { continue };
            let message = match self.protocol(&name) {
                Some("PLAINTEXT") => continue,
                Some("SASL_PLAINTEXT")
                    if sources
                        .setting(SEMEL_NODE_SECRET_FILE.name())
                        .is_some_and(|file| !file.value.trim().is_empty()) =>
                {
                    continue;
                }
                Some("SASL_PLAINTEXT") => format!(
                    "listener {name} requires SASL_PLAINTEXT between nodes, which use gRPC and authenticate with a shared \
                     secret: set semel.node.secret.file"
                ),
                Some(protocol) => format!(
                    "listener {name} requires {protocol} between nodes, which use gRPC and secure it by mutual TLS: {SET_TLS}"
                ),
                None => format!("listener.security.protocol.map must map {name} to one of {PROTOCOLS:?}"),
            };
            insecure(sources, from, message, has_run);
        }
    }

    fn offer(&self, sources: &mut Sources, name: &str, listen: &'static str, advertised: &'static str) {
        if let Some(bound) = find(&self.bound, name) {
            sources.offer(listen, &bound.address, &bound.from);
        }
        if let Some((address, from)) = self.advertised(sources, name) {
            sources.offer(advertised, &address, from);
        }
    }

    /// The address that a listener's clients are told, if one is given.
    fn advertised(&self, sources: &mut Sources, name: &str) -> Option<(String, &Setting)> {
        match find(&self.advertised, name) {
            Some(told) if host_of(&told.address).is_empty() => {
                sources.warn(format!("{} has no host, so localhost is used", told.from.as_origin()));
                return Some((format!("localhost{}", told.address), &told.from));
            }
            Some(told) if is_any_host(&told.address) => {
                let message = format!(
                    "clients cannot connect to {}: specify this host's name or address",
                    told.address
                );
                sources.reject(&told.from, message);
            }
            Some(told) => return Some((told.address.clone(), &told.from)),
            None => {
                if let Some(first) = self.advertised.first() {
                    sources.warn(format!("{} has no address for listener {name}", first.from.as_origin()));
                }
            }
        }
        None
    }

    fn controller_names(&self) -> Vec<String> {
        let names = self.controller_names.as_ref().map_or("CONTROLLER", |names| &names.value);
        semel_model::input::list(names).map(str::to_uppercase).collect()
    }

    fn inter_broker_name(&self) -> String {
        self.inter_broker.as_ref().map_or("PLAINTEXT", |name| name.value.trim()).to_uppercase()
    }

    /// `None` if the name has none, or one that is misspelt.
    fn protocol(&self, name: &str) -> Option<&'static str> {
        let entries = self.protocol_map.iter().flat_map(|map| semel_model::input::list(&map.value));
        let map: BTreeMap<String, &str> = entries
            .map(|entry| entry.split_once(':').unwrap_or((entry, "")))
            .map(|(name, protocol)| (name.trim().to_uppercase(), protocol.trim()))
            .collect();
        let known = |text: &str| PROTOCOLS.into_iter().find(|protocol| protocol.eq_ignore_ascii_case(text));
        match map.get(name) {
            Some(protocol) => known(protocol),
            // Kafka's default for a controller listener.
            None => known(name)
                .or_else(|| self.controller_names().iter().any(|one| one == name).then_some("PLAINTEXT")),
        }
    }
}

/// `has_map`: no earlier version has started with these settings, so a mistake is an error wherever it stands.
fn take_list(sources: &mut Sources, name: &str, has_map: bool) -> Vec<Listener> {
    let Some(from) = sources.take_setting(name) else { return Vec::new() };
    let takes_placeholders = name == ADVERTISED_LISTENERS.name();
    let listener = |entry: &str| {
        let name = entry.split_once("://").map_or("PLAINTEXT", |(name, _)| name).to_uppercase();
        if !name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c)) {
            return Err(format!(
                "{entry:?} is not a valid listener: expected NAME://HOST:PORT, without quotes"
            ));
        }
        // The broker fills in its id later.
        let is_template = takes_placeholders && entry.contains(['{', '}']);
        let address = if is_template { template(entry, KAFKA_PORT) } else { address(entry, KAFKA_PORT)? };
        Ok(Listener { name, address, from: from.clone() })
    };
    semel_model::input::list(&from.value).map(listener).collect::<Result<_, _>>().unwrap_or_else(|message| {
        if has_map {
            sources.refuse(&from.origin, &from.name, message);
        } else {
            sources.reject(&from, message);
        }
        Vec::new()
    })
}

fn find<'a>(all: &'a [Listener], name: &str) -> Option<&'a Listener> {
    all.iter().find(|one| one.name == name)
}

fn is_any_host(address: &str) -> bool {
    host_of(address).is_empty()
        || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
}

fn has_tls(sources: &Sources) -> bool {
    sources.origin("tls.dir").is_some()
}

fn has_sasl(sources: &Sources) -> bool {
    let mechanisms = sources.setting("sasl.enabled.mechanisms");
    mechanisms.is_some_and(|list| semel_model::input::list(&list.value).next().is_some())
}

/// The remedy, if the node cannot speak this protocol.
fn lacking(sources: &Sources, protocol: &str) -> Option<String> {
    remedy(protocol, has_tls(sources), has_sasl(sources))
}

fn remedy(protocol: &str, has_tls: bool, has_sasl: bool) -> Option<String> {
    let tls = (protocol.ends_with("SSL") || protocol == "HTTPS") && !has_tls;
    let sasl = protocol.starts_with("SASL") && !has_sasl;
    let remedies =
        [(tls, SET_TLS), (sasl, "set sasl.enabled.mechanisms to SCRAM-SHA-512, or to other mechanisms")];
    let remedies: Vec<_> = remedies.iter().filter(|(lacks, _)| *lacks).map(|(_, remedy)| *remedy).collect();
    (tls || sasl).then(|| remedies.join(", and "))
}

fn insecure(sources: &mut Sources, from: &Setting, message: String, has_run: bool) {
    if has_run && from.was_once_ignored() {
        sources.warn(format!(
            "{} is ignored, and this node is NOT secured as configured: {message}",
            from.as_origin()
        ));
    } else {
        sources.refuse(&from.origin, &from.name, message);
    }
}

/// A protocol may stand in front of an address in the role's own keys too.
fn check_schemes(sources: &mut Sources, table: &str) {
    for key in [format!("{table}.listen"), format!("{table}.advertised")] {
        let Some((scheme, origin)) = sources.scheme(&key) else { continue };
        let Some(remedy) = lacking(sources, &scheme) else { continue };
        // An advertised address with a protocol has always let a node start.
        if key.ends_with("advertised") && !matches!(origin, Origin::Flag(_) | Origin::Properties(..)) {
            sources.warn(format!(
                "{key} in {origin} specifies {scheme}, but this node is NOT secured that way: {remedy}"
            ));
        } else {
            sources.refuse(&origin, &key, format!("it requires {scheme}: {remedy}"));
        }
    }
}
