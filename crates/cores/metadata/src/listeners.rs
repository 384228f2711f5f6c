//! Listeners: which may serve callers without a login, the addresses that a broker publishes, and the settings that one has for itself.

use crate::{
    Broker, ClusterImage,
    config::{FileOwner, broker::*, resolve::given},
    feature::CLOSED_LISTENERS,
};

/// The name by which gRPC has settings as a listener does.
pub const GRPC: &str = "GRPC";

/// The setting that gives a listener certificates of its own.
pub const TLS_DIR: &str = "semel.tls.dir";

/// What verifies the tokens of OAUTHBEARER.
pub const OAUTHBEARER_SETTINGS: [&str; 10] = [
    SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS.name(),
    SASL_OAUTHBEARER_EXPECTED_AUDIENCE.name(),
    SASL_OAUTHBEARER_EXPECTED_ISSUER.name(),
    SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS.name(),
    SASL_OAUTHBEARER_JWKS_ENDPOINT_URL.name(),
    SASL_OAUTHBEARER_SUB_CLAIM_NAME.name(),
    SEMEL_OAUTHBEARER_JWKS_CA_FILE.name(),
    SEMEL_OAUTHBEARER_ADDITIONAL_ISSUERS.name(),
    SEMEL_OAUTHBEARER_AUDIENCE_CLAIM_NAME.name(),
    SEMEL_OAUTHBEARER_REQUIRED_CLAIMS.name(),
];

const OTHER_SETTINGS: [&str; 5] = [
    CONNECTIONS_MAX_REAUTH_MS.name(),
    SASL_ENABLED_MECHANISMS.name(),
    SSL_CLIENT_AUTH.name(),
    SSL_PRINCIPAL_MAPPING_RULES.name(),
    TLS_DIR,
];

/// As they stand between a listener and a setting; with dots where a variable gave the name.
const MECHANISMS: [&str; 6] =
    [".oauthbearer", ".plain", ".scram-sha-256", ".scram-sha-512", ".scram.sha.256", ".scram.sha.512"];

/// The name of a setting for one listener: `listener.name.LISTENER.SETTING` or `listener.name.LISTENER.MECHANISM.SETTING`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Override<'a> {
    /// As it is written there, in lower case.
    pub listener: &'a str,
    /// Whether a mechanism is named.
    pub has_mechanism: bool,
    /// The broker's setting that it replaces, or [`TLS_DIR`].
    pub setting: &'static str,
}

impl<'a> Override<'a> {
    /// `None` for any other name, and for a setting that a listener cannot have.
    #[must_use]
    pub fn parse(name: &'a str) -> Option<Self> {
        let rest = name.strip_prefix("listener.name.")?;
        let mut settings = OTHER_SETTINGS.into_iter().chain(OAUTHBEARER_SETTINGS);
        let (middle, setting) =
            settings.find_map(|setting| Some((rest.strip_suffix(setting)?.strip_suffix('.')?, setting)))?;
        let is_of_sasl =
            setting == CONNECTIONS_MAX_REAUTH_MS.name() || OAUTHBEARER_SETTINGS.contains(&setting);
        let shorter = MECHANISMS.iter().find_map(|one| middle.strip_suffix(one)).filter(|_| is_of_sasl);
        Some(Self { listener: shorter.unwrap_or(middle), has_mechanism: shorter.is_some(), setting })
    }

    /// Whether it is of this listener. Separators count alike, since a variable's name has only one kind.
    #[must_use]
    pub fn is_for(&self, listener: &str) -> bool {
        let plain = |byte: u8| if b"_-".contains(&byte) { b'.' } else { byte.to_ascii_lowercase() };
        self.listener.bytes().map(plain).eq(listener.bytes().map(plain))
    }
}

/// `semel.open.listeners`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenListeners(Vec<String>);

impl OpenListeners {
    /// Stands for every listener, as long as there are no logins: turning them on must not leave a port open by an old declaration.
    const ALL: &str = "*";

    /// From the setting's value.
    #[must_use]
    pub fn parse(list: &str) -> Self {
        Self(semel_model::input::list(list).map(str::to_owned).collect())
    }

    /// Adds `*`.
    pub fn declare_all(&mut self) {
        self.0.push(Self::ALL.to_owned());
    }

    /// The entries but `*`.
    pub fn named(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str).filter(|name| *name != Self::ALL)
    }

    /// Whether it has this name.
    #[must_use]
    pub fn names(&self, listener: &str) -> bool {
        self.named().any(|name| name.eq_ignore_ascii_case(listener))
    }

    /// Whether a listener may be open, on a node with or without logins.
    #[must_use]
    pub fn covers(&self, listener: &str, has_logins: bool) -> bool {
        self.names(listener) || !has_logins && self.0.iter().any(|name| name == Self::ALL)
    }

    /// As the setting's value.
    #[must_use]
    pub fn to_setting(&self) -> String {
        self.0.join(",")
    }
}

/// What a cluster asks of the listeners of its nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerPolicy {
    /// It has [`CLOSED_LISTENERS`], or its owner has declared that it has no logins, so later ones must close it.
    pub is_closed: bool,
    /// As it is set for all nodes.
    pub open: OpenListeners,
    /// Whether the controller that tells it can tell nodes from other callers.
    pub authenticates_nodes: bool,
}

impl ListenerPolicy {
    /// Of a cluster that is yet to be created.
    pub const NEW: Self =
        Self { is_closed: true, open: OpenListeners(Vec::new()), authenticates_nodes: true };

    /// Of the cluster with this metadata; `None` before it has been created.
    #[must_use]
    pub fn of(image: &ClusterImage, authenticates_nodes: bool) -> Option<Self> {
        image.cluster_id()?;
        let open = given(image, FileOwner::Controller, None, SEMEL_OPEN_LISTENERS).unwrap_or_default();
        let is_closed =
            image.feature(CLOSED_LISTENERS) > 0 || open.iter().any(|name| name == OpenListeners::ALL);
        Some(Self { is_closed, open: OpenListeners(open), authenticates_nodes })
    }
}

/// The names and addresses in `NAME://HOST:PORT,…`.
pub fn entries(list: &str) -> impl Iterator<Item = (&str, &str)> {
    list.split(',').filter_map(|entry| entry.trim().split_once("://"))
}

impl ClusterImage {
    /// The host and port of `broker` for Kafka clients that came through `listener`. `None`: it has named listeners, and not this one.
    ///
    /// A broker without named listeners has one address for all clients, and its own clients are told each broker's first listener:
    /// so names can be introduced by a rolling restart.
    #[must_use]
    pub fn kafka_address<'a>(&'a self, broker: &'a Broker, listener: &str) -> Option<(&'a str, u16)> {
        let published = |of: &Broker| self.file(FileOwner::Broker(of.id))?.get(ADVERTISED_LISTENERS.name());
        let address =
            |of: &Broker| entries(published(of)?).find(|(name, _)| *name == listener).map(|(_, at)| at);
        if let Some(address) = address(broker) {
            let (host, port) = address.rsplit_once(':')?;
            return Some((host.trim_matches(['[', ']']), port.parse().ok()?));
        }
        let is_named = published(broker).is_some() && self.brokers().any(|other| address(other).is_some());
        (!is_named).then_some((&*broker.kafka_host, broker.kafka_port))
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{BrokerId, MetadataIndex};

    use super::*;
    use crate::{IncarnationId, Record, RegisterBroker, config::files::cluster_wide, testing::registration};

    #[test]
    fn a_setting_names_its_listener() {
        let parsed = |name: &'static str| {
            Override::parse(name).map(|own| (own.listener, own.has_mechanism, own.setting))
        };
        assert_eq!(parsed("listener.name.a.b.ssl.client.auth"), Some(("a.b", false, "ssl.client.auth")));
        assert_eq!(
            parsed("listener.name.a.oauthbearer.sasl.oauthbearer.expected.issuer"),
            Some(("a", true, "sasl.oauthbearer.expected.issuer"))
        );
        assert_eq!(parsed("listener.name.plain.semel.tls.dir"), Some(("plain", false, TLS_DIR)));
        assert_eq!(
            (parsed("listener.name.a.plain.sasl.jaas.config"), parsed("ssl.client.auth")),
            (None, None)
        );
        let own = Override::parse("listener.name.sasl.ssl.sasl.enabled.mechanisms").unwrap();
        assert!(own.is_for("SASL_SSL") && !own.is_for("SSL"));
    }

    #[test]
    fn clients_are_told_the_addresses_of_their_listener() {
        let mut image = ClusterImage::new();
        for (id, listeners) in [(1, Some("IN://b:1,OUT://[::1]:2")), (2, Some("IN://b:3")), (3, None)] {
            let registration = RegisterBroker {
                incarnation: IncarnationId([0; 16]),
                ..registration(BrokerId(id), "first", 9092, "first:9190")
            };
            image.apply(MetadataIndex(1), &Record::RegisterBroker(registration));
            let file = listeners.map(|list| (ADVERTISED_LISTENERS.name().to_owned(), list.to_owned()));
            let settings = cluster_wide(file.iter().map(|(name, value)| (name, value))).collect();
            image.apply(
                MetadataIndex(2),
                &Record::FileSettings { owner: FileOwner::Broker(BrokerId(id)), settings },
            );
        }
        let told =
            |listener| image.brokers().map(|one| image.kafka_address(one, listener)).collect::<Vec<_>>();
        let first = Some(("first", 9092));
        assert_eq!(told("IN"), [Some(("b", 1)), Some(("b", 3)), first]);
        assert_eq!(told("OUT"), [Some(("::1", 2)), None, first]);
        assert_eq!(told("PLAINTEXT"), [first; 3]);
    }
}
