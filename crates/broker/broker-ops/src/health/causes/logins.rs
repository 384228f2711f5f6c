//! The listeners that serve callers without a login, and that nobody has declared open.

use semel_metadata::{health::HealthSubject, listeners::OpenListeners};
use semel_proto::v1::HealthCause;

use super::{Diagnosis, Facts, cause};
use crate::health::kind;

impl Diagnosis<'_> {
    pub(super) fn open_listeners(&mut self) {
        let Facts { processes, intended_open, .. } = self.facts;
        let declared = OpenListeners::parse(&intended_open.join(","));
        let has_logins = processes.values().flatten().any(|process| process.has_logins);
        let mut found = Vec::new();
        for (address, node) in self.facts.nodes() {
            let open = processes.get(address).into_iter().flatten().flat_map(|one| &one.open_listeners);
            let open =
                open.filter(|one| (has_logins || one.is_exposed) && !declared.covers(&one.name, has_logins));
            found.extend(open.map(|listener| (node, listener)));
        }
        found.dedup_by(|one, other| one.0 == other.0 && one.1.name == other.1.name);
        let guide = kind::LISTENER_OPEN.remedy;
        if !has_logins {
            let Some((node, first)) = found.first() else { return };
            let message = format!(
                "anybody who can reach the nodes has full access; listeners without a login: {}, such as {} of {node}",
                found.len(),
                first.name
            );
            let remedy = format!(
                "secure the cluster, {guide}; if its network is trusted: semel config set 'semel.open.listeners=*'"
            );
            let cause = cause(kind::LISTENER_OPEN, HealthSubject::Cluster, message, None);
            return self.causes.push(HealthCause { remedy, ..cause });
        }
        for (node, listener) in found {
            let message =
                "the cluster requires authentication, but this listener is a way around it".to_owned();
            // The command replaces the list, so it repeats what is there.
            let list: Vec<_> = declared.named().chain([listener.name.as_str()]).collect();
            let remedy = format!(
                "{}; {guide}; to keep it open: semel config set semel.open.listeners={}",
                listener.remedy,
                list.join(",")
            );
            let cause =
                cause(kind::LISTENER_OPEN, format!("{node} listener {}", listener.name), message, None);
            self.causes.push(HealthCause { remedy, ..cause });
        }
    }
}
