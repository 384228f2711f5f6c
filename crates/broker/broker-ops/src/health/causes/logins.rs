//! The listeners through which clients can bypass the logins that other listeners ask for.

use semel_metadata::{feature::OPEN_LISTENER_CHECK, health::HealthSubject, listeners::GRPC};
use semel_proto::v1::HealthCause;

use super::{Diagnosis, Facts, cause};
use crate::health::kind;

impl Diagnosis<'_> {
    pub(super) fn open_listeners(&mut self) {
        let Facts { image, logins, open_nodes, intended_open, .. } = self.facts;
        if image.feature(OPEN_LISTENER_CHECK) == 0 || !logins.values().any(|one| one.are_configured) {
            return;
        }
        let mut found = Vec::new();
        for (_, node) in self.facts.nodes().into_iter().filter(|(address, _)| open_nodes.contains(*address)) {
            let fix = "set semel.node.secret.file on every node, without semel.node.authentication=log";
            found.push((node, GRPC, "does not authenticate nodes, so any caller has full access", fix));
        }
        for (id, own) in logins {
            let is_reported = image.broker(*id).is_some_and(|one| open_nodes.contains(&*one.grpc_address));
            for name in own.open.iter().filter(|name| *name != GRPC || !is_reported) {
                let fix = if name == GRPC {
                    "set listener.name.grpc.sasl.enabled.mechanisms=SCRAM-SHA-512"
                } else {
                    "give it SASL (sasl.enabled.mechanisms) or ssl.client.auth=required, or remove it"
                };
                found.push((HealthSubject::Broker(*id), name, "accepts unauthenticated clients", fix));
            }
        }
        found.retain(|(_, name, ..)| !intended_open.iter().any(|one| one.eq_ignore_ascii_case(name)));
        for (node, name, what, fix) in found {
            let message = format!("the cluster requires authentication, but this listener {what}");
            // The command replaces the list, so it repeats what is there.
            let list: Vec<_> = intended_open.iter().map(String::as_str).chain([name]).collect();
            let remedy = format!(
                "{fix}; {}; to keep it open: semel config set semel.open.listeners={}",
                kind::LISTENER_OPEN.remedy,
                list.join(",")
            );
            let cause = cause(kind::LISTENER_OPEN, format!("{node} listener {name}"), message, None);
            self.causes.push(HealthCause { remedy, ..cause });
        }
    }
}
