//! Clients' quotas: what each has used, and how long it is throttled for that (KIP-13, KIP-219).

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_broker_replicas::{Failure, membership::Membership};
use semel_env::Clock;
use semel_kafka_wire::ErrorCode;
use semel_metadata::config::{
    broker::MAX_CONNECTION_CREATION_RATE,
    quota::{
        self, Address, CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE, Entity, PRODUCER_BYTE_RATE,
        PRODUCER_IDS_RATE, REQUEST_PERCENTAGE,
    },
};
use semel_model::{ProducerId, TopicName};
use semel_node::access::Rights;
use semel_partition::throttle::Quota;
use semel_proto::v1;

use crate::{
    context::{Origin, RequestContext},
    rates::{Bucket, Buckets, Rate},
    throttles::Throttles,
};

/// Request time is charged to all requests, also to heartbeats, which clients give up after 30 s. What is still owed then makes the next
/// rest as long.
const TIME_REST_MAX: Duration = Duration::from_secs(20);
/// One batch passes after each rest, so a byte rate holds only with long ones. A connection whose client has left is kept as long.
const BYTES_REST_MAX: Duration = Duration::from_secs(600);

/// Clients whose use is known. Beyond that, those who owe nothing are forgotten, and then those who have owed for longest.
const KNOWN_MAX: usize = 100_000;

/// Seconds of `controller_mutation_rate` that a client may use at once, as in Kafka by default.
const MUTATION_BURST_SECONDS: f64 = 11.0;
/// The period of `producer_ids_rate`. A producer id that was not used for so long counts as new.
const PRODUCER_IDS_PERIOD: Duration = Duration::from_secs(3600);
/// A connection that would have to wait longer is closed, as in Kafka, and uses nothing up.
const CONNECTION_WAIT_MAX: Duration = Duration::from_secs(1);

/// The traffic that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaKind {
    /// `producer_byte_rate`.
    Produce,
    /// `consumer_byte_rate`.
    Fetch,
    /// `request_percentage`, counted in nanoseconds.
    RequestTime,
}

impl QuotaKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Produce => PRODUCER_BYTE_RATE,
            Self::Fetch => CONSUMER_BYTE_RATE,
            Self::RequestTime => REQUEST_PERCENTAGE,
        }
    }
}

/// What clients have used of their quotas at this broker, by both protocols together.
pub struct Quotas {
    membership: Arc<Membership>,
    clock: Arc<dyn Clock>,
    /// With the time until which each is throttled.
    usage: Mutex<BTreeMap<(QuotaKind, Entity), (Quota, Duration)>>,
    mutations: Mutex<Buckets<Entity>>,
    /// With when each id was last used.
    producers: Mutex<Buckets<Entity, BTreeMap<ProducerId, Duration>>>,
    /// Of the broker, and of each address.
    connections: Mutex<(Bucket, Buckets<IpAddr>)>,
    throttles: Throttles,
}

/// Work for a gRPC client, which is charged to its `request_percentage` when this is dropped. The Kafka listener times its own.
pub struct Timed<'a> {
    quotas: &'a Quotas,
    context: &'a RequestContext,
    began: Duration,
}

impl Drop for Timed<'_> {
    fn drop(&mut self) {
        let nanos = self.quotas.clock.monotonic().saturating_sub(self.began).as_nanos();
        self.quotas.charge(self.context, QuotaKind::RequestTime, u64::try_from(nanos).unwrap_or(u64::MAX));
    }
}

/// Bytes that count against a quota until this is dropped.
pub struct Announced {
    quotas: Arc<Quotas>,
    key: (QuotaKind, Entity),
    bytes: u64,
}

impl Drop for Announced {
    fn drop(&mut self) {
        if let Some((used, _)) = self.quotas.usage.lock().get_mut(&self.key) {
            used.refund(self.bytes);
        }
    }
}

impl Quotas {
    pub(crate) fn new(membership: Arc<Membership>, clock: Arc<dyn Clock>) -> Self {
        Self {
            membership,
            clock,
            usage: Mutex::default(),
            mutations: Mutex::default(),
            producers: Mutex::default(),
            connections: Mutex::default(),
            throttles: Throttles::new(),
        }
    }

    /// Waits while a client is over its quota. For a protocol that can't mute a connection this comes before a request is worked on, so
    /// that a caller who gives up meanwhile has neither written nor been charged.
    pub async fn throttle(&self, context: &RequestContext, kind: QuotaKind) {
        let owed = || self.charge(context, kind, 0).max(self.charge(context, QuotaKind::RequestTime, 0));
        semel_runtime::budget::rest(owed).await;
    }

    /// Counts the bytes of a produce request from before they arrive until they are charged, so that others wait for them too.
    #[must_use]
    pub fn announce(self: &Arc<Self>, context: &RequestContext, bytes: u64) -> Option<Announced> {
        let key = (QuotaKind::Produce, self.produce_quota(context)?);
        self.usage.lock().get_mut(&key)?.0.take(bytes);
        Some(Announced { quotas: self.clone(), key, bytes })
    }

    /// Who shares the client's `producer_byte_rate`, if it has one.
    #[must_use]
    pub fn produce_quota(&self, context: &RequestContext) -> Option<Entity> {
        self.has_any().then(|| self.rate(context, PRODUCER_BYTE_RATE))?.map(|(entity, _)| entity)
    }

    /// Counts a request's bytes; how long its client is to be throttled.
    pub fn charge(&self, context: &RequestContext, kind: QuotaKind, bytes: u64) -> Duration {
        if !context.is_client() {
            return Duration::ZERO;
        }
        self.charge_client(&context.principal, &context.client_id, kind, bytes)
    }

    /// As [`charge`](Self::charge), for a listener that counts for a whole connection.
    pub fn charge_client(
        &self,
        principal: &Arc<str>,
        client_id: &Arc<str>,
        kind: QuotaKind,
        bytes: u64,
    ) -> Duration {
        if !self.has_any() {
            return Duration::ZERO;
        }
        let image = self.membership.metadata.image();
        let quota = match kind {
            QuotaKind::Produce => quota::resolve(&image, PRODUCER_BYTE_RATE, principal, client_id),
            QuotaKind::Fetch => quota::resolve(&image, CONSUMER_BYTE_RATE, principal, client_id),
            QuotaKind::RequestTime => {
                quota::resolve_as::<f64>(&image, REQUEST_PERCENTAGE, principal, client_id)
                    .map(|(entity, percent)| (entity, ((percent * 1e7) as u64).max(1)))
            }
        };
        let Some((entity, rate)) = quota else { return Duration::ZERO };
        let (now, mut known) = (self.clock.monotonic(), self.usage.lock());
        if known.len() >= KNOWN_MAX {
            let mut times: Vec<_> = known.values().map(|(_, owes_until)| *owes_until).collect();
            let middle = *times.select_nth_unstable(KNOWN_MAX / 2).1;
            known.retain(|_, (_, owes_until)| *owes_until > middle);
        }
        let (used, owes_until) = known.entry((kind, entity.clone())).or_default();
        used.room(rate, now);
        used.take(bytes);
        let rest = if used.room(rate, now) > 0 { 0 } else { used.wait(rate).0.unsigned_abs() };
        *owes_until = now.saturating_add(Duration::from_millis(rest));
        drop(known);
        let most = if kind == QuotaKind::RequestTime { TIME_REST_MAX } else { BYTES_REST_MAX };
        let rest = Duration::from_millis(rest).min(most);
        if bytes > 0 && !rest.is_zero() {
            self.throttles.throttled((principal, client_id), kind.name(), &entity, rest);
        }
        rest
    }

    /// Notes that a client writes or reads a topic, so that its throttling can be told to whoever asks about the topic.
    pub(crate) fn note_use(
        &self,
        context: &RequestContext,
        topic: &TopicName,
        transactional_id: Option<&str>,
    ) {
        if context.is_client() && self.has_any() {
            self.throttles.used(context, topic, transactional_id);
        }
    }

    /// The clients that were throttled lately by a quota that is still set.
    pub(crate) fn recent_throttles(&self, context: &RequestContext, rights: &Rights) -> Vec<v1::Throttle> {
        let image = self.membership.metadata.image();
        self.throttles.list(context, rights, |name, user, client_id| {
            quota::resolve_as(&image, name, user, client_id).map(|(_, limit)| limit)
        })
    }

    /// Whether any user or client id has a quota.
    pub(crate) fn has_any(&self) -> bool {
        self.membership.metadata.has_quotas()
    }

    /// Begins to time work that must not wait for anything.
    #[must_use]
    pub fn time<'a>(&'a self, context: &'a RequestContext) -> Option<Timed<'a>> {
        let is_charged = matches!(context.origin, Origin::Grpc { .. }) && self.has_any();
        is_charged.then(|| Timed { quotas: self, context, began: self.clock.monotonic() })
    }

    fn rate(&self, context: &RequestContext, name: &str) -> Option<(Entity, f64)> {
        let image = context.is_client().then(|| self.membership.metadata.image())?;
        quota::resolve_as(&image, name, &context.principal, &context.client_id)
    }

    /// Counts partitions that are about to be created or deleted. As in Kafka, the change that goes beyond the quota is the last one
    /// to be admitted (KIP-599). Errors: THROTTLING_QUOTA_EXCEEDED.
    pub(crate) fn admit_mutations(&self, context: &RequestContext, partitions: i32) -> Result<(), Failure> {
        /// No request adds more, so a mistaken number costs no more.
        const CHARGED_MAX: i32 = 10_000;
        exceeded(CONTROLLER_MUTATION_RATE, self.mutate(context, partitions.clamp(0, CHARGED_MAX)))
    }

    pub(crate) fn mutation_throttle(&self, context: &RequestContext) -> Duration {
        self.mutate(context, 0)
    }

    fn mutate(&self, context: &RequestContext, partitions: i32) -> Duration {
        let Some((entity, per_second)) = self.rate(context, CONTROLLER_MUTATION_RATE) else {
            return Duration::ZERO;
        };
        let mut known = self.mutations.lock();
        let (bucket, ()) = known.of(entity);
        let wait = bucket.wait(
            0.0,
            Rate { per_second, burst: per_second * MUTATION_BURST_SECONDS },
            self.clock.monotonic(),
        );
        if wait.is_zero() || matches!(context.origin, Origin::Kafka { has_waited: true, .. }) {
            bucket.take(partitions.into());
            return Duration::ZERO;
        }
        wait
    }

    /// Before a producer id is handed out. Errors: THROTTLING_QUOTA_EXCEEDED.
    pub(crate) fn check_producer_ids(&self, context: &RequestContext) -> Result<(), Failure> {
        self.count_producer(context, None, true)
    }

    /// Whether `producer_ids_rate` applies to the client, and it has not used this id lately.
    pub(crate) fn is_new_producer(&self, context: &RequestContext, id: ProducerId) -> bool {
        let Some((entity, _)) = self.rate(context, PRODUCER_IDS_RATE) else { return false };
        let (now, mut known) = (self.clock.monotonic(), self.producers.lock());
        known.of(entity).1.get_mut(&id).map(|used| *used = now).is_none()
    }

    /// Notes that the client uses a producer id, also one that it has made up. Errors: THROTTLING_QUOTA_EXCEEDED, if it `is_charged`.
    pub(crate) fn admit_producer(
        &self,
        context: &RequestContext,
        id: ProducerId,
        is_charged: bool,
    ) -> Result<(), Failure> {
        self.count_producer(context, Some(id), is_charged)
    }

    fn count_producer(
        &self,
        context: &RequestContext,
        id: Option<ProducerId>,
        is_charged: bool,
    ) -> Result<(), Failure> {
        let Some((entity, burst)) = self.rate(context, PRODUCER_IDS_RATE) else { return Ok(()) };
        let (now, mut known) = (self.clock.monotonic(), self.producers.lock());
        let (bucket, seen) = known.of(entity.clone());
        let wait =
            bucket.wait(1.0, Rate { per_second: burst / PRODUCER_IDS_PERIOD.as_secs_f64(), burst }, now);
        if is_charged && !wait.is_zero() {
            self.throttles.throttled(
                (&context.principal, &context.client_id),
                PRODUCER_IDS_RATE,
                &entity,
                wait,
            );
            exceeded(PRODUCER_IDS_RATE, wait)?;
        }
        let Some(id) = id else { return Ok(()) };
        bucket.take(if is_charged { 1.0 } else { 0.0 });
        if seen.len().is_power_of_two() {
            seen.retain(|_, used| now.saturating_sub(*used) < PRODUCER_IDS_PERIOD);
        }
        seen.insert(id, now);
        Ok(())
    }

    /// Counts a new Kafka connection; how long it has to wait, by `connection_creation_rate` and `max.connection.creation.rate`.
    pub fn admit_connection(&self, peer: IpAddr) -> Duration {
        let of_address = Address::connection_rate(&self.membership.metadata.image(), peer);
        let of_broker = Some(self.membership.settings.value(MAX_CONNECTION_CREATION_RATE))
            .filter(|rate| *rate < i32::MAX);
        let (now, (all, each)) = (self.clock.monotonic(), &mut *self.connections.lock());
        let wait =
            |bucket: &mut Bucket, per_second| bucket.wait(1.0, Rate { per_second, burst: per_second }, now);
        let mut longest = Duration::ZERO;
        if let Some(rate) = of_address {
            let (bucket, ()) = each.of(peer.to_canonical());
            longest = wait(bucket, rate);
            if longest > CONNECTION_WAIT_MAX {
                return longest;
            }
            bucket.take(1.0);
        }
        if let Some(rate) = of_broker {
            longest = longest.max(wait(all, rate.into()));
            if longest <= CONNECTION_WAIT_MAX {
                all.take(1.0);
            }
        }
        longest
    }

    /// The most bytes of records in one response to a client that has `asked` for so many: a response that is far over its quota
    /// could not be made up for by throttling.
    pub(crate) fn fetch_bytes(&self, context: &RequestContext, asked: u32) -> u32 {
        if !context.is_client() {
            return asked;
        }
        let image = self.membership.metadata.image();
        let quota = quota::resolve(&image, CONSUMER_BYTE_RATE, &context.principal, &context.client_id);
        quota.and_then(|(_, rate)| u32::try_from(rate).ok()).map_or(asked, |rate| rate.min(asked))
    }
}

fn exceeded(quota: &str, wait: Duration) -> Result<(), Failure> {
    if wait.is_zero() {
        return Ok(());
    }
    Err(Failure::new(
        ErrorCode::ThrottlingQuotaExceeded,
        format!("{quota} is exceeded: try again in {:.1} s", wait.as_secs_f64()),
    ))
}
