//! The clients that this broker has throttled lately, and what they were using.

use std::{
    cell::RefCell,
    collections::VecDeque,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use semel_metadata::{
    acl::{CLUSTER, Operation, Resource},
    config::quota::Entity,
};
use semel_model::TopicName;
use semel_node::access::Rights;
use semel_proto::v1;
use semel_runtime::recent::{Recent, millis};
use tokio::time::Instant;

use crate::context::RequestContext;

const CLIENTS_MAX: usize = 4096;
const TOPICS_PER_CLIENT_MAX: usize = 32;
/// A client id is cut to this length, and a longer transactional id is not kept: a client may send any.
const NAME_BYTES_MAX: usize = 256;

const NOTED_SLOTS: usize = 1024;

thread_local! {
    /// The hash of each use that this thread has noted lately, and the second in which it did: most batches then take no lock.
    static NOTED: RefCell<Vec<(u64, u64)>> = RefCell::new(vec![(0, 0); NOTED_SLOTS]);
}

/// A user and a client id.
type Client = (Arc<str>, Arc<str>);

/// A quota counts bytes by client alone, so what a client uses is noted apart from its throttling.
pub(crate) struct Throttles {
    throttled: Mutex<Recent<(Client, &'static str), Throttled>>,
    used: Mutex<Recent<Client, Used>>,
    started: Instant,
}

struct Throttled {
    entity: Entity,
    count: u64,
    delay: Duration,
}

#[derive(Clone, Default)]
struct Used {
    host: Option<IpAddr>,
    /// The one that was added last comes last.
    topics: VecDeque<TopicName>,
    transactional_id: String,
}

impl Throttles {
    pub(crate) fn new() -> Self {
        Self {
            started: Instant::now(),
            throttled: Mutex::new(Recent::new(CLIENTS_MAX)),
            used: Mutex::new(Recent::new(CLIENTS_MAX)),
        }
    }

    /// Notes that a request was delayed or refused by the `quota` of `entity`.
    pub(crate) fn throttled(
        &self,
        (user, client_id): (&Arc<str>, &Arc<str>),
        quota: &'static str,
        entity: &Entity,
        delay: Duration,
    ) {
        let mut all = self.throttled.lock();
        let new = || Throttled { entity: entity.clone(), count: 0, delay };
        let known =
            all.touch_fairly((client(user, client_id), quota), |((user, _), _)| user, Instant::now(), new);
        *known = Throttled { entity: entity.clone(), count: known.count + 1, delay };
    }

    /// Notes that a client writes or reads a topic.
    pub(crate) fn used(&self, context: &RequestContext, topic: &TopicName, transactional_id: Option<&str>) {
        let mut hasher = DefaultHasher::new();
        (std::ptr::from_ref(self), &context.principal, &context.client_id, topic.as_str(), transactional_id)
            .hash(&mut hasher);
        let noted = (hasher.finish(), self.started.elapsed().as_secs());
        if NOTED.with_borrow_mut(|slots| std::mem::replace(&mut slots[noted.0 as usize % NOTED_SLOTS], noted))
            == noted
        {
            return;
        }
        let mut all = self.used.lock();
        let used = all.touch_fairly(
            client(&context.principal, &context.client_id),
            |(user, _)| user,
            Instant::now(),
            Used::default,
        );
        used.host = context.host.map(|host| host.ip());
        if !used.topics.contains(topic) {
            if used.topics.len() == TOPICS_PER_CLIENT_MAX {
                used.topics.pop_front();
            }
            used.topics.push_back(topic.clone());
        }
        if let Some(id) = transactional_id.filter(|id| id.len() <= NAME_BYTES_MAX) {
            id.clone_into(&mut used.transactional_id);
        }
    }

    /// Those that the asking client may see. `limit` is the value that a client's quota has now; without one it is left out.
    pub(crate) fn list(
        &self,
        context: &RequestContext,
        rights: &Rights,
        limit: impl Fn(&'static str, &Arc<str>, &Arc<str>) -> Option<f64>,
    ) -> Vec<v1::Throttle> {
        let sees_all = rights.permits(Operation::Describe, CLUSTER);
        let throttled: Vec<_> = {
            let all = self.throttled.lock();
            let shown = all
                .iter(Instant::now())
                .filter(|(((user, _), _), ..)| sees_all || *user == context.principal);
            shown
                .map(|(key, one, age)| (key.clone(), one.entity.clone(), one.count, one.delay, age))
                .collect()
        };
        let listed = throttled.into_iter().filter_map(|((client, quota), entity, count, delay, age)| {
            let used = self.used.lock().get(&client).cloned().unwrap_or_default();
            let may_describe =
                |id: &String| rights.permits(Operation::Describe, Resource::transactional_id(id));
            Some(v1::Throttle {
                limit: limit(quota, &client.0, &client.1)?,
                client: Some(v1::ClientIdentity {
                    user: client.0.to_string(),
                    client_id: client.1.to_string(),
                    host: used.host.map(|host| host.to_canonical().to_string()).unwrap_or_default(),
                }),
                quota: quota.to_owned(),
                entity: entity.to_string(),
                count,
                delay_ms: millis(delay),
                age_ms: millis(age),
                topics: used
                    .topics
                    .iter()
                    .filter(|topic| rights.sees(topic.as_str()))
                    .map(ToString::to_string)
                    .collect(),
                transactional_id: Some(used.transactional_id).filter(may_describe).unwrap_or_default(),
            })
        });
        listed.collect()
    }
}

fn client(user: &Arc<str>, client_id: &Arc<str>) -> Client {
    if client_id.len() <= NAME_BYTES_MAX {
        return (user.clone(), client_id.clone());
    }
    (user.clone(), client_id[..client_id.floor_char_boundary(NAME_BYTES_MAX)].into())
}
