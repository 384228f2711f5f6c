//! What each Kafka listener speaks and asks of its clients, and what gRPC does: from the broker's settings and the listeners' own.

use std::path::PathBuf;

use semel_kafka_gateway::ListenerConfig;
use semel_metadata::{
    ClusterImage,
    config::{Effective, StaticConfigs, broker::*, resolve_broker},
    listeners::{GRPC, OAUTHBEARER_SETTINGS, Override, TLS_DIR},
};
use semel_node::identity::tls::{self, Speaks, Tls};

use crate::config::{Config, ConfigError, are_named};

/// The listeners of one broker.
pub(crate) struct ListenerPlans {
    /// At least one. The broker registers with the address of the first.
    pub(crate) kafka: Vec<ListenerPlan>,
    /// The settings by which gRPC clients log in.
    pub(crate) grpc: Effective,
    /// What is doubtful, and does not keep the broker from starting.
    pub(crate) warnings: Vec<String>,
}

/// One Kafka listener.
pub(crate) struct ListenerPlan {
    pub(crate) config: ListenerConfig,
    /// The broker's, with its own over them. Without SASL it has no mechanisms.
    pub(crate) settings: Effective,
    /// `None`: plain text.
    pub(crate) speaks: Option<Speaks>,
    /// `None`: the node's certificates.
    pub(crate) tls_dir: Option<PathBuf>,
}

impl ListenerPlans {
    /// `has_tls`: the process has certificates. Touches nothing.
    pub(crate) fn of(config: &Config, has_tls: bool) -> Result<Self, ConfigError> {
        let planner = Planner { config, settings: config.review()?.settings, has_tls };
        let listeners = config.kafka_listeners();
        let is_known =
            |own: Override<'_>| own.is_for(GRPC) || listeners.iter().any(|one| own.is_for(&one.name));
        if let Some(name) =
            planner.settings.keys().find(|name| Override::parse(name).is_some_and(|own| !is_known(own)))
        {
            let names: Vec<_> = listeners.iter().map(|one| &*one.name).collect();
            return Err(invalid(format!(
                "{name} does not match any listener: the listeners are {} and {GRPC}",
                names.join(", ")
            )));
        }
        let kafka = listeners.into_iter().map(|one| planner.kafka(one)).collect::<Result<Vec<_>, _>>()?;
        if planner.asks_for_certificates() && kafka.iter().all(|one| one.speaks.is_none()) {
            let needs = if has_tls { "a listener with SSL" } else { "[tls]" };
            return Err(invalid(format!("ssl.client.auth needs {needs}")));
        }
        let grpc = planner.grpc(&kafka)?;
        let mut warnings = planner.warnings(&kafka);
        for one in &kafka {
            warnings.extend(token_warnings(&one.config.name, &one.settings, one.speaks.is_some()));
        }
        warnings.extend(token_warnings(GRPC, &grpc, has_tls));
        Ok(Self { kafka, grpc, warnings })
    }
}

impl ListenerPlan {
    /// Reads its own certificates, if it has any.
    pub(crate) fn own_certificates(&self) -> Result<Option<Tls>, tls::Error> {
        let Some((dir, speaks)) = self.tls_dir.clone().zip(self.speaks) else { return Ok(None) };
        let tls = Tls::load_listener(&tls::Settings { dir: dir.clone(), server_name: None })?;
        if !tls.can_serve(speaks) {
            return Err(tls::Error::Unusable {
                dir,
                cause: "ssl.client.auth needs ca.crt, with the CAs of clients".into(),
            });
        }
        Ok(Some(tls))
    }

    fn has_sasl(&self) -> bool {
        has_mechanisms(&self.settings)
    }

    pub(crate) fn asks_for_login(&self) -> bool {
        self.has_sasl() || self.speaks.is_some_and(|speaks| speaks != Speaks::ToAnybody)
    }

    pub(crate) fn needs_login(&self) -> bool {
        self.has_sasl() || self.speaks == Some(Speaks::ToCertified)
    }
}

struct Planner<'a> {
    config: &'a Config,
    /// Those that act, in canonical form.
    settings: StaticConfigs,
    has_tls: bool,
}

impl Planner<'_> {
    fn kafka(&self, config: ListenerConfig) -> Result<ListenerPlan, ConfigError> {
        let (name, mut own) = (&config.name, self.overrides(&config.name)?);
        let protocol = self.protocol(name)?;
        let is_encrypted = protocol.map_or(self.has_tls, |protocol| protocol.ends_with("SSL"));
        let tls_dir = own.remove(TLS_DIR).filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let asks_for_certificates = own.get(SSL_CLIENT_AUTH.name()).is_some_and(|value| value != "none");
        if !is_encrypted && (tls_dir.is_some() || asks_for_certificates) {
            return Err(invalid(format!("listener {name} has TLS settings, but uses plaintext")));
        }
        if is_encrypted && !self.has_tls && tls_dir.is_none() {
            return Err(invalid(format!("listener {name} needs [tls], or a semel.tls.dir of its own")));
        }
        if let Some(protocol) = protocol {
            // As in Kafka (KIP-684): the broker's setting is for clients that have no other way to log in.
            if protocol != "SSL" {
                own.entry(SSL_CLIENT_AUTH.name().to_owned()).or_insert_with(|| "none".to_owned());
            }
            let mechanisms = SASL_ENABLED_MECHANISMS.name().to_owned();
            if !protocol.starts_with("SASL")
                && own.insert(mechanisms, String::new()).is_some_and(|list| !list.is_empty())
            {
                return Err(invalid(format!(
                    "listener {name} has sasl.enabled.mechanisms, but uses {protocol}"
                )));
            }
        }
        let settings = self.resolve(own);
        if protocol.is_some_and(|protocol| protocol.starts_with("SASL")) && !has_mechanisms(&settings) {
            return Err(invalid(format!("listener {name} needs sasl.enabled.mechanisms")));
        }
        let speaks = is_encrypted.then(|| match settings.value(SSL_CLIENT_AUTH).as_str() {
            "none" => Speaks::ToAnybody,
            "requested" => Speaks::ToRequested,
            _ => Speaks::ToCertified,
        });
        Ok(ListenerPlan { config, settings, speaks, tls_dir })
    }

    /// Unless it has its own, gRPC has the mechanisms of all listeners, and treats tokens and certificates as the first does that takes any.
    fn grpc(&self, kafka: &[ListenerPlan]) -> Result<Effective, ConfigError> {
        let mut own = self.overrides(GRPC)?;
        if let Some(name) = [TLS_DIR, SSL_CLIENT_AUTH.name()].into_iter().find(|name| own.contains_key(*name))
        {
            return Err(invalid(format!(
                "gRPC cannot have its own {name}: it uses the node's certificates and requests a client certificate"
            )));
        }
        let mut mechanisms: Vec<_> =
            kafka.iter().flat_map(|one| one.settings.value(SASL_ENABLED_MECHANISMS)).collect();
        mechanisms.sort();
        mechanisms.dedup();
        own.entry(SASL_ENABLED_MECHANISMS.name().to_owned()).or_insert_with(|| mechanisms.join(","));
        if let Some(first) = kafka.iter().find(|one| takes_tokens(&one.settings)) {
            for name in OAUTHBEARER_SETTINGS {
                own.entry(name.to_owned())
                    .or_insert_with(|| first.settings.text(name).unwrap_or_default().to_owned());
            }
        }
        // Else one certificate would be two users, and the second free of the first's DENY rules.
        let has_same_cas = |one: &&ListenerPlan| {
            one.tls_dir.is_none() && matches!(one.speaks, Some(Speaks::ToCertified | Speaks::ToRequested))
        };
        let name = SSL_PRINCIPAL_MAPPING_RULES.name();
        if let Some(rules) = kafka.iter().find(has_same_cas).and_then(|first| first.settings.text(name)) {
            own.entry(name.to_owned()).or_insert_with(|| rules.to_owned());
        }
        Ok(self.resolve(own))
    }

    /// `None` if listeners are not named.
    fn protocol(&self, listener: &str) -> Result<Option<&str>, ConfigError> {
        let Some(map) =
            self.settings.get(LISTENER_SECURITY_PROTOCOL_MAP.name()).filter(|_| are_named(&self.settings))
        else {
            return Ok(None);
        };
        let mut protocols =
            semel_model::input::list(map).filter_map(|entry| entry.strip_prefix(listener)?.strip_prefix(':'));
        let known =
            protocols.find(|protocol| ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"].contains(protocol));
        known
            .map(Some)
            .ok_or_else(|| invalid(format!("listener.security.protocol.map has no protocol for {listener}")))
    }

    /// A listener's own settings, by the names of those that they replace. One that names a mechanism wins.
    fn overrides(&self, listener: &str) -> Result<StaticConfigs, ConfigError> {
        let mut layers = [StaticConfigs::new(), StaticConfigs::new()];
        for (name, value) in &self.settings {
            let Some(own) = Override::parse(name).filter(|own| own.is_for(listener)) else { continue };
            let earlier =
                layers[usize::from(own.has_mechanism)].insert(own.setting.to_owned(), value.clone());
            if earlier.is_some_and(|earlier| earlier != *value) {
                return Err(invalid(format!(
                    "listener {listener} is given two values of {}, but only one is allowed",
                    own.setting
                )));
            }
        }
        Ok(layers.into_iter().flatten().collect())
    }

    fn resolve(&self, own: StaticConfigs) -> Effective {
        let settings = self.settings.clone().into_iter().chain(own).collect();
        resolve_broker(&ClusterImage::new(), self.config.id, &settings)
    }

    fn value(&self, name: &str) -> &str {
        self.settings.get(name).map_or("", String::as_str)
    }

    fn asks_for_certificates(&self) -> bool {
        !matches!(self.value(SSL_CLIENT_AUTH.name()), "" | "none")
    }

    fn is_moving_to_tls(&self) -> bool {
        matches!(self.value(SEMEL_TLS_MODE.name()), "accept" | "prefer")
    }

    fn warnings(&self, kafka: &[ListenerPlan]) -> Vec<String> {
        const STEPS: &str = "see docs/how-to/security.md";
        let mut warnings = Vec::new();
        if self.is_moving_to_tls() && !are_named(&self.settings) {
            warnings.push(format!(
                "semel.tls.mode applies only to gRPC, and the Kafka listener accepts only TLS: add a PLAINTEXT listener for \
                 older clients; {STEPS}"
            ));
        }
        if !self.value(SASL_ENABLED_MECHANISMS.name()).is_empty() && !kafka.iter().any(ListenerPlan::has_sasl)
        {
            warnings.push(
                "sasl.enabled.mechanisms is ignored: no listener uses SASL_SSL or SASL_PLAINTEXT".to_owned(),
            );
        }
        let is_passed_over = |one: &&ListenerPlan| one.has_sasl() && one.speaks == Some(Speaks::ToAnybody);
        for one in kafka.iter().filter(is_passed_over).filter(|_| self.asks_for_certificates()) {
            let (name, lower) = (&one.config.name, one.config.name.to_lowercase());
            warnings.push(format!(
                "listener {name} does not request a client certificate: with SASL only listener.name.{lower}.ssl.client.auth applies"
            ));
        }
        warnings
    }
}

pub(crate) fn has_mechanisms(settings: &Effective) -> bool {
    !settings.value(SASL_ENABLED_MECHANISMS).is_empty()
}

fn takes_tokens(settings: &Effective) -> bool {
    settings.list(SASL_ENABLED_MECHANISMS.name()).any(|name| name == "OAUTHBEARER")
}

/// Warnings about a listener's OAUTHBEARER settings that work, but let in more clients than intended.
fn token_warnings(listener: &str, settings: &Effective, is_encrypted: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    if !takes_tokens(settings) {
        return warnings;
    }
    if !is_encrypted {
        warnings.push(format!(
            "listener {listener} accepts OAUTHBEARER without TLS: anyone who can read its traffic can reuse the tokens"
        ));
    }
    if settings.value(SASL_OAUTHBEARER_EXPECTED_ISSUER).trim_start_matches("https://")
        == "accounts.google.com"
        && settings.value(SEMEL_OAUTHBEARER_REQUIRED_CLAIMS).is_empty()
    {
        warnings.push(format!(
            "listener {listener} accepts the tokens of all Google accounts, and any service account can get one for any audience: \
             set semel.oauthbearer.required.claims, such as hd=example.com"
        ));
    }
    warnings
}

const fn invalid(message: String) -> ConfigError {
    ConfigError::InvalidSetting(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMED: &str = "listeners=A://:1,B://:2,C://:3,D://:4 advertised.listeners=B://b{id}:{1+id} \
                         listener.security.protocol.map=A:PLAINTEXT,B:SSL,C:SASL_PLAINTEXT,D:SASL_SSL";

    fn plans(has_tls: bool, settings: &str) -> Result<ListenerPlans, String> {
        let mut config = crate::config::tests::config();
        let pairs = settings.split_whitespace().filter_map(|line| line.split_once('='));
        config.settings = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        crate::config::first_name(&config.settings).unwrap_or("PLAINTEXT").clone_into(&mut config.kafka.name);
        ListenerPlans::of(&config, has_tls).map_err(|error| error.to_string())
    }

    fn spoken(plans: &ListenerPlans) -> Vec<(Option<Speaks>, &str)> {
        plans
            .kafka
            .iter()
            .map(|one| (one.speaks, one.settings.text("sasl.enabled.mechanisms").unwrap()))
            .collect()
    }

    #[test]
    fn each_named_listener_speaks_its_protocol_by_its_own_settings() {
        let own = "sasl.enabled.mechanisms=scram-sha-256 ssl.client.auth=required listener.name.d.sasl.enabled.mechanisms=OAUTHBEARER \
                   sasl.oauthbearer.expected.issuer=broker listener.name.d.sasl.oauthbearer.expected.issuer=listener \
                   listener.name.d.oauthbearer.sasl.oauthbearer.expected.issuer=mechanism semel.node.secret.file=/s";
        let plans = plans(true, &format!("{NAMED} {own}")).unwrap();
        assert_eq!(
            spoken(&plans),
            [
                (None, ""),
                (Some(Speaks::ToCertified), ""),
                (None, "SCRAM-SHA-256"),
                (Some(Speaks::ToAnybody), "OAUTHBEARER")
            ]
        );
        assert_eq!(plans.kafka[1].config.advertised.as_deref(), Some("b1:2"));
        assert_eq!(plans.grpc.value(SASL_ENABLED_MECHANISMS), ["OAUTHBEARER", "SCRAM-SHA-256"]);
        assert_eq!(plans.grpc.value(SASL_OAUTHBEARER_EXPECTED_ISSUER), "mechanism");
        assert!(matches!(&plans.warnings[..], [only] if only.contains("listener.name.d.ssl.client.auth")));
    }

    #[test]
    fn a_sole_listener_asks_for_all_that_is_configured() {
        let plans = plans(
            true,
            "sasl.enabled.mechanisms=SCRAM-SHA-512 ssl.client.auth=required listeners=A://:1,B://:2",
        )
        .unwrap();
        assert_eq!(spoken(&plans), [(Some(Speaks::ToCertified), "SCRAM-SHA-512")]);
    }

    #[test]
    fn no_setting_for_security_is_passed_over() {
        for (more, expected) in [
            ("sasl.enabled.mechanisms=", "listener C needs sasl.enabled.mechanisms"),
            (
                "listener.name.e.ssl.client.auth=required",
                "does not match any listener: the listeners are A, B, C, D and GRPC",
            ),
            ("listener.name.a.ssl.client.auth=required", "uses plaintext"),
            ("listener.name.c.semel.tls.dir=/tls", "uses plaintext"),
            ("listener.name.b.sasl.enabled.mechanisms=PLAIN", "but uses SSL"),
            ("listener.name.grpc.ssl.client.auth=required", "gRPC cannot have"),
            ("listener.security.protocol.map=A:PLAINTEXT", "no protocol for B"),
            (
                "listener.name.d.plain.connections.max.reauth.ms=1 listener.name.d.scram-sha-256.connections.max.reauth.ms=2",
                "two values",
            ),
        ] {
            let refusal = plans(true, &format!("{NAMED} sasl.enabled.mechanisms=SCRAM-SHA-256 {more}"))
                .err()
                .unwrap_or_default();
            assert!(refusal.contains(expected), "{more}: {refusal}");
        }
        assert!(plans(false, NAMED).err().unwrap().contains("listener B needs [tls]"));
        assert!(
            plans(false, "ssl.client.auth=requested").err().unwrap().contains("ssl.client.auth needs [tls]")
        );
    }
}
