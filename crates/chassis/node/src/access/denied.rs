//! The denials of the last minutes, for whoever asks why a client gets nowhere.

use std::{net::IpAddr, sync::Arc};

use semel_metadata::{
    ClusterImage,
    acl::{CLUSTER, Operation, Resource, ResourceType, Subject},
};
use semel_proto::v1;
use semel_runtime::recent::{Recent, millis};
use tokio::time::Instant;

use super::{Authorizer, ClientRules, Rights};

/// Users, and denials of each: one user that is denied all the time must not hide another's single denial.
const USERS_MAX: usize = 256;
const DENIALS_PER_USER_MAX: usize = 64;

/// The host, the operation, and the resource's type and name.
type Denial = (Option<IpAddr>, Operation, ResourceType, Box<str>);

/// The number of denied requests, by user and denial.
pub(super) struct RecentDenials(Recent<Arc<str>, Recent<Denial, u64>>);

impl RecentDenials {
    pub(super) const fn new() -> Self {
        Self(Recent::new(USERS_MAX))
    }

    pub(super) fn add(
        &mut self,
        user: &Arc<str>,
        host: Option<IpAddr>,
        operation: Operation,
        resource: Resource<'_>,
    ) {
        let now = Instant::now();
        let own = self.0.touch(user.clone(), now, || Recent::new(DENIALS_PER_USER_MAX));
        *own.touch((host, operation, resource.kind, resource.name.into()), now, || 0) += 1;
    }
}

impl Authorizer {
    /// This node's recent denials that the ACLs of `image` would repeat, as far as a client with these `rights` may see them.
    #[must_use]
    pub fn recent_denials(&self, image: &ClusterImage, rights: &Rights) -> Vec<v1::Denial> {
        let Some(access) = self.access_control(image) else { return Vec::new() };
        let (now, sees_all) = (Instant::now(), rights.permits(Operation::Describe, CLUSTER));
        let is_shown = |user: &Arc<str>| sees_all || rights.0.as_ref().is_some_and(|own| own.user == *user);
        let mut listed = Vec::new();
        for (user, denials, _) in self.denials.recent.lock().0.iter(now).filter(|(user, ..)| is_shown(user)) {
            listed.extend(
                denials.iter(now).map(|(denial, count, age)| (user.clone(), denial.clone(), *count, age)),
            );
        }
        let listed = listed.into_iter().filter_map(|(user, (host, operation, kind, name), count, age)| {
            let resource = Resource { kind, name: &name };
            let decision = ClientRules::new(image.acls(), &access.policy, Subject { user: &user, host })
                .decide(operation, resource);
            // A request that names a topic by its id must not be a way to learn the topic's name.
            let is_hidden = !sees_all && kind == ResourceType::Topic && !rights.sees(&name);
            (!decision.allows() && !is_hidden).then(|| v1::Denial {
                client: Some(v1::ClientIdentity {
                    user: user.to_string(),
                    client_id: String::new(),
                    host: host.map(|host| host.to_canonical().to_string()).unwrap_or_default(),
                }),
                operation: operation.to_string(),
                resource_type: kind.to_string().replace(' ', "-"),
                resource_name: name.to_string(),
                rule: decision.rule().filter(|_| sees_all).map(|rule| rule.to_string()).unwrap_or_default(),
                count,
                age_ms: millis(age),
            })
        });
        listed.collect()
    }
}
