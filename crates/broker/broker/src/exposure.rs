//! Which of a broker's listeners need no login.

use semel_metadata::listeners::GRPC;
use semel_node::{
    config::Report,
    exposure::{AUTHENTICATE_NODES, Exposure, OpenListener},
    identity::node::{Identity, Transport},
};

use crate::{
    config::{Config, ConfigError, File},
    listeners::{ListenerPlan, ListenerPlans, has_mechanisms},
};

const KAFKA_LOGIN: &str = "set sasl.enabled.mechanisms or ssl.client.auth=required";
const GRPC_LOGIN: &str = "set listener.name.grpc.sasl.enabled.mechanisms=SCRAM-SHA-512";

impl Config {
    /// Whether a listener asks its clients for a password, a token or a certificate.
    pub fn has_logins(&self, has_tls: bool) -> Result<bool, ConfigError> {
        Ok(has_logins(&ListenerPlans::of(self, has_tls)?))
    }
}

impl File {
    /// The listeners that need no login, on a node with this identity.
    pub fn exposure(&self, identity: &Identity, report: &Report) -> Result<Exposure, ConfigError> {
        let config = self.broker();
        let plans = ListenerPlans::of(&config, self.tls.is_some())?;
        let kafka = plans.kafka.iter().enumerate().filter(|(_, plan)| !plan.needs_login());
        let mut open = Vec::from_iter(kafka.map(|(at, ListenerPlan { config, .. })| OpenListener {
            name: config.name.clone(),
            key: if at == 0 { "kafka.listen" } else { "listeners" },
            address: config.bind.clone(),
            advertised: config.advertised.clone(),
            remedy: KAFKA_LOGIN,
        }));
        let needs_certificate = identity.transport() == Transport::Tls;
        let clients_log_in = needs_certificate || has_mechanisms(&plans.grpc);
        let remedy = if identity.is_enforced() { GRPC_LOGIN } else { AUTHENTICATE_NODES };
        let grpc = |key, address: &String, advertised| OpenListener {
            name: GRPC.to_owned(),
            key,
            address: address.clone(),
            advertised,
            remedy,
        };
        if !(identity.is_enforced() && clients_log_in) {
            open.push(grpc("grpc.listen", &self.grpc.listen, config.grpc_advertised.clone()));
        }
        open.extend(
            self.rest.listen.iter().filter(|_| !clients_log_in).map(|at| grpc("rest.listen", at, None)),
        );
        let has_logins = has_logins(&plans) || identity.is_closed() && needs_certificate;
        let mut exposure = Exposure::new(open, has_logins, &config.settings, identity, report);
        if needs_certificate {
            exposure.behind_certificates("grpc.listen");
        }
        Ok(exposure)
    }
}

fn has_logins(plans: &ListenerPlans) -> bool {
    has_mechanisms(&plans.grpc) || plans.kafka.iter().any(ListenerPlan::asks_for_login)
}
