//! The reads and writes that this broker has recently refused, and the isolation levels of its consumers.
//!
//! Both tables are bounded. A full table evicts entries of the users that have the most, so one user cannot flush another's.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use semel_broker_replicas::membership::Membership;
use semel_metadata::acl::{CLUSTER, Operation, Resource};
use semel_model::{TopicId, TopicName};
use semel_node::access::Rights;
use semel_proto::{
    diagnosis_v1 as pb,
    v1::{self, ErrorCode},
};
use semel_runtime::recent::{Recent, millis};
use tokio::time::Instant;

use crate::{
    context::{Origin, RequestContext},
    health::HealthCheck,
};

const REFUSALS_MAX: usize = 4096;
const READERS_MAX: usize = 16_384;
/// Client ids, transactional ids and messages are truncated to this length.
const TEXT_BYTES_MAX: usize = 512;
/// After a longer pause, a client's refusals are counted from zero again.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How often a thread records the same consumer again, in seconds.
const READER_REFRESH_S: u64 = 16;
const NOTED_SLOTS: usize = 4096;

thread_local! {
    /// Hashes of the consumers that this thread has recently recorded, so that most fetches take no lock.
    static NOTED: RefCell<Vec<u64>> = RefCell::new(vec![0; NOTED_SLOTS]);
}

/// The kind of request that was refused.
#[derive(Clone, Copy, Debug)]
pub enum Refused<'a> {
    /// A fetch, or a lookup of an offset.
    Read,
    /// A write, with its transactional id.
    Write(Option<&'a str>),
}

/// A client's use of a topic. A topic that is created again has a new id, and so starts without a history.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Usage {
    topic: TopicId,
    user: Arc<str>,
    client_id: Arc<str>,
    host: Option<IpAddr>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct RefusalKey {
    usage: Usage,
    is_write: bool,
    code: ErrorCode,
    reason: String,
    transactional_id: String,
}

#[derive(Clone)]
struct Refusals {
    first: Instant,
    last: Instant,
    count: u64,
    partition: i32,
    message: String,
}

pub(crate) struct Activity {
    membership: Arc<Membership>,
    health: Arc<HealthCheck>,
    refusals: Mutex<Recent<RefusalKey, Refusals>>,
    /// The flag is true for read_committed.
    readers: Mutex<Recent<(Usage, bool), ()>>,
    started: Instant,
}

impl Activity {
    pub(crate) fn new(membership: Arc<Membership>, health: Arc<HealthCheck>) -> Self {
        Self {
            membership,
            health,
            refusals: Mutex::new(Recent::new(REFUSALS_MAX)),
            readers: Mutex::new(Recent::new(READERS_MAX)),
            started: Instant::now(),
        }
    }

    /// Records the listener of a produce or fetch request.
    pub(crate) fn request(&self, context: &RequestContext, now: Instant) {
        if matches!(context.origin, Origin::Kafka { .. }) {
            self.health.note_listener_use(&context.listener, now);
        }
    }

    pub(crate) fn read(&self, context: &RequestContext, topic: TopicId, is_committed: bool, now: Instant) {
        let (mut hasher, period) =
            (DefaultHasher::new(), now.duration_since(self.started).as_secs() / READER_REFRESH_S);
        let client = (&context.principal, &context.client_id, context.host.map(|host| host.ip()));
        (self.started, client, topic, is_committed, period).hash(&mut hasher);
        let hash = hasher.finish();
        if NOTED.with_borrow_mut(|slots| std::mem::replace(&mut slots[hash as usize % NOTED_SLOTS], hash))
            != hash
        {
            let key = (Usage::new(context, topic), is_committed);
            self.readers.lock().touch_fairly(key, |(usage, _)| &usage.user, now, || ());
        }
    }

    #[cold]
    pub(crate) fn refused(
        &self,
        context: &RequestContext,
        kind: Refused<'_>,
        (topic, partition): (TopicId, i32),
        error: v1::Error,
    ) {
        let (code, now) = (error.error_code(), Instant::now());
        // The authorizer keeps its own record of denials.
        if matches!(code, ErrorCode::TopicAuthorizationFailed | ErrorCode::TransactionalIdAuthorizationFailed)
        {
            return;
        }
        let (is_write, id) = match kind {
            Refused::Read => (false, None),
            Refused::Write(id) => (true, id),
        };
        let key = RefusalKey {
            usage: Usage::new(context, topic),
            is_write,
            code,
            reason: error.reason,
            transactional_id: truncated(id.unwrap_or_default()).to_owned(),
        };
        let new = || Refusals { first: now, last: now, count: 0, partition, message: String::new() };
        let mut all = self.refusals.lock();
        let known = all.touch_fairly(key, |key| &key.usage.user, now, new);
        if now.duration_since(known.last) > PAUSE_MAX {
            *known = new();
        }
        (known.last, known.count, known.partition) = (now, known.count + 1, partition);
        truncated(&error.message).clone_into(&mut known.message);
    }

    /// The entries that match the request and that the caller may see.
    pub(crate) fn describe(
        &self,
        context: &RequestContext,
        rights: &Rights,
        request: &pb::DescribeActivityRequest,
    ) -> pb::DescribeActivityResponse {
        let (image, now) = (self.membership.metadata.image(), Instant::now());
        let restricted = !rights.permits(Operation::Describe, CLUSTER);
        let topics: BTreeSet<TopicId> =
            request.topics.iter().filter_map(|name| Some(image.topic_by_name(name)?.id)).collect();
        let sees_id = |id: &str| rights.permits(Operation::Describe, Resource::transactional_id(id));
        let id =
            request.transactional_id.as_deref().filter(|id| !id.is_empty() && sees_id(id)).map(truncated);
        let visible_topic = |usage: &Usage| -> Option<&TopicName> {
            let name = &image.topic(usage.topic)?.name;
            ((!restricted || usage.user == context.principal) && rights.sees(name.as_str())).then_some(name)
        };
        // Copied first, so that ACLs are not evaluated under the locks.
        let refusals: Vec<_> = self
            .refusals
            .lock()
            .iter(now)
            .filter(|(key, ..)| topics.contains(&key.usage.topic) || id == Some(&key.transactional_id))
            .map(|(key, seen, _)| (key.clone(), seen.clone()))
            .collect();
        let readers: Vec<_> = self
            .readers
            .lock()
            .iter(now)
            .map(|(key, ..)| key)
            .filter(|(usage, _)| topics.contains(&usage.topic))
            .cloned()
            .collect();
        let refusals = refusals.into_iter().filter_map(|(key, seen)| {
            let topic = visible_topic(&key.usage)?.as_str();
            let shows_id = key.transactional_id.is_empty() || sees_id(&key.transactional_id);
            // A message may quote a part of a record, or the transactional id.
            let shows_message = key.usage.user == context.principal
                || shows_id && rights.permits(Operation::Read, Resource::topic(topic));
            let message = if shows_message { seen.message } else { String::new() };
            Some(pb::RefusedRequests {
                client: Some(key.usage.client()),
                topic: topic.to_owned(),
                partition: seen.partition,
                write: key.is_write,
                error: Some(v1::Error { reason: key.reason, ..v1::Error::new(key.code, message) }),
                transactional_id: if shows_id { key.transactional_id } else { String::new() },
                count: seen.count,
                age_ms: millis(now.duration_since(seen.last)),
                duration_ms: millis(seen.last.duration_since(seen.first)),
            })
        });
        let readers = readers.into_iter().filter_map(|(usage, read_committed)| {
            Some(pb::TopicReader {
                topic: visible_topic(&usage)?.to_string(),
                client: Some(usage.client()),
                read_committed,
            })
        });
        pb::DescribeActivityResponse {
            refusals: refusals.collect(),
            readers: readers.collect(),
            restricted,
            ..Default::default()
        }
    }
}

impl Usage {
    fn new(context: &RequestContext, topic: TopicId) -> Self {
        Self {
            topic,
            user: context.principal.clone(),
            client_id: truncated(&context.client_id).into(),
            host: context.host.map(|host| host.ip().to_canonical()),
        }
    }

    fn client(&self) -> v1::ClientIdentity {
        v1::ClientIdentity {
            user: self.user.to_string(),
            client_id: self.client_id.to_string(),
            host: self.host.map(|host| host.to_string()).unwrap_or_default(),
        }
    }
}

fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}
