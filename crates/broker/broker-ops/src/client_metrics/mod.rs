//! Clients' own metrics (KIP-714): a client asks what it is to push, and its pushes go to the node's OpenTelemetry collector.
//!
//! As in Kafka, neither request needs a right. Only what a subscription asks of that client is passed on.

mod instance;

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use semel_broker_replicas::membership::Membership;
use semel_env::{Entropy as _, RealEntropy};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    Configs,
    config::{
        broker::TELEMETRY_MAX_BYTES,
        client_metrics::{RequestedMetrics, SELECTORS, Subscription},
    },
};
use semel_model::TopicId;
use semel_record::{BatchError, Codec, DecodeLimits};
use semel_runtime::{
    budget::Budget,
    metrics::{IntCounterVec, Registry},
    recent::Recent,
    telemetry::{PUSH_BYTES_MAX, PushError},
};
use tokio::time::Instant;

use self::instance::{Instance, Session};
use crate::context::RequestContext;

/// Clients whose pace is remembered. One that is forgotten may push early once.
const INSTANCES_MAX: usize = 16_384;

/// A subscription's entries, and what was made of them.
type Compiled = (Configs, Option<Subscription>);

/// A user, and the id that its client claims.
type InstanceKey = (Arc<str>, [u8; 16]);

/// Serves the subscriptions to clients' metrics.
pub struct ClientMetrics {
    membership: Arc<Membership>,
    subscriptions: Mutex<BTreeMap<Arc<str>, Compiled>>,
    instances: Mutex<Recent<InstanceKey, Instance>>,
    /// A user's pushes are decompressed and checked one at a time, which bounds the memory and the CPU that they take.
    decoder: Budget,
    pushes: IntCounterVec,
}

/// The name and the version of a client's library, if it has told them.
pub type Software<'a> = Option<(&'a str, &'a str)>;

/// The result of a GetTelemetrySubscriptions.
pub struct ClientSubscription {
    /// The client's id, which is new if it had none.
    pub instance_id: [u8; 16],
    /// The same at every broker, until `requested` changes.
    pub id: i32,
    /// The metrics that it is to push, and how often.
    pub requested: RequestedMetrics,
    /// The largest push.
    pub bytes_max: usize,
}

/// A PushTelemetry.
pub struct Push {
    /// The client's id.
    pub instance_id: [u8; 16],
    /// [`ClientSubscription::id`], as the client knows it.
    pub subscription_id: i32,
    /// Whether the client is closing.
    pub is_last: bool,
    /// `None`: one that does not exist.
    pub codec: Option<Codec>,
    /// OpenTelemetry's `MetricsData`, compressed by `codec`.
    pub metrics: Bytes,
}

impl ClientMetrics {
    pub(crate) fn new(membership: Arc<Membership>, registry: &Registry) -> Self {
        let help = "Pushes of clients' own metrics, by their error; NONE for those that were accepted";
        Self {
            membership,
            subscriptions: Mutex::default(),
            instances: Mutex::new(Recent::new(INSTANCES_MAX)),
            decoder: Budget::new("client_metrics_decoders", 1),
            pushes: registry.counter_vec("client_metrics_pushes_total", help, &["error"]),
        }
    }

    /// Whether this process has a collector for metrics. Without one, clients are not asked for theirs.
    #[must_use]
    pub fn is_served() -> bool {
        semel_runtime::telemetry::metric_relay().is_some()
    }

    /// The subscription of a client, whose `instance_id` is zero the first time. Errors: THROTTLING_QUOTA_EXCEEDED.
    pub fn subscribe(
        &self,
        context: &RequestContext,
        software: Software<'_>,
        instance_id: [u8; 16],
    ) -> Result<ClientSubscription, ErrorCode> {
        let instance_id = if instance_id == [0; 16] { RealEntropy.uuid().into_bytes() } else { instance_id };
        let subscription = self.subscription(instance_id, &properties(context, software, instance_id));
        self.with_instance(context, &subscription, Instance::subscribe)?;
        Ok(subscription)
    }

    /// Queues a client's metrics for the collector.
    ///
    /// Errors: INVALID_REQUEST, UNKNOWN_SUBSCRIPTION_ID, UNSUPPORTED_COMPRESSION_TYPE, TELEMETRY_TOO_LARGE; INVALID_RECORD if they are
    /// not OTLP; THROTTLING_QUOTA_EXCEEDED before the interval is over, and while the queue is full.
    pub async fn push(
        &self,
        context: &RequestContext,
        software: Software<'_>,
        push: Push,
    ) -> Result<(), ErrorCode> {
        let outcome = self.relay(context, software, push).await;
        self.pushes.with_label_values(&[outcome.err().unwrap_or(ErrorCode::None).name()]).inc();
        outcome
    }

    async fn relay(
        &self,
        context: &RequestContext,
        software: Software<'_>,
        push: Push,
    ) -> Result<(), ErrorCode> {
        let relay = semel_runtime::telemetry::metric_relay().ok_or(ErrorCode::UnsupportedVersion)?;
        // Kafka reserves the ids 0 and 1.
        if u128::from_be_bytes(push.instance_id) <= 1 {
            return Err(ErrorCode::InvalidRequest);
        }
        let properties = properties(context, software, push.instance_id);
        let subscription = self.subscription(push.instance_id, &properties);
        self.with_instance(context, &subscription, |instance, now| instance.push(&push, now))?;
        if push.metrics.len() > subscription.bytes_max {
            return Err(ErrorCode::TelemetryTooLarge);
        }
        if push.metrics.is_empty() || subscription.requested.prefixes.is_empty() {
            return Ok(());
        }
        let labels = self.labels(context, properties);
        let turn = self.decoder.of(context).acquire(1).await;
        let decoded = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            export_request(&push, &subscription, &labels)
        });
        let request = decoded.await.unwrap_or(Err(ErrorCode::UnknownServerError))?;
        if request.is_empty() || relay.offer(context.into(), request) {
            Ok(())
        } else {
            Err(ErrorCode::ThrottlingQuotaExceeded)
        }
    }

    fn subscription(&self, instance_id: [u8; 16], properties: &BTreeMap<&str, String>) -> ClientSubscription {
        let image = self.membership.metadata.image();
        let mut compiled = self.subscriptions.lock();
        compiled.retain(|name, (configs, _)| image.client_metrics(name) == configs);
        for (name, configs) in image.client_metrics_subscriptions() {
            compiled.entry(name.clone()).or_insert_with(|| (configs.clone(), Subscription::of(configs)));
        }
        let requested =
            RequestedMetrics::of(properties, compiled.values().filter_map(|(_, one)| one.as_ref()));
        drop(compiled);
        // A broker of another build may hash differently. That costs its clients one more request.
        let mut hasher = DefaultHasher::new();
        (instance_id, &requested).hash(&mut hasher);
        let bytes_max = self.membership.settings.now().all.size(TELEMETRY_MAX_BYTES).min(PUSH_BYTES_MAX);
        ClientSubscription { instance_id, id: hasher.finish() as i32, requested, bytes_max }
    }

    fn with_instance(
        &self,
        context: &RequestContext,
        subscription: &ClientSubscription,
        request: impl FnOnce(&mut Instance, Instant) -> Result<(), ErrorCode>,
    ) -> Result<(), ErrorCode> {
        let session = Session {
            connection: context.connection().map(|(connection, _)| connection),
            subscription_id: subscription.id,
            interval: Duration::from_millis(subscription.requested.interval_ms.unsigned_abs().into()),
        };
        let (mut instances, now) = (self.instances.lock(), Instant::now());
        let key = (context.principal.clone(), subscription.instance_id);
        request(
            instances.touch_fairly(key, |(user, _)| user, now, || Instance::new(session)).resume(session),
            now,
        )
    }

    /// KIP-714's labels, and the two by which collectors tell one sender's series from another's.
    fn labels(
        &self,
        context: &RequestContext,
        mut labels: BTreeMap<&'static str, String>,
    ) -> BTreeMap<&'static str, String> {
        let instance_id = labels.get(SELECTORS[0]).cloned().unwrap_or_default();
        labels.extend([
            ("principal", format!("User:{}", context.principal)),
            ("node_id", self.membership.id.to_string()),
            ("service.name", "kafka-client".to_owned()),
            ("service.instance.id", instance_id),
        ]);
        labels
    }
}

/// A client's values of the [`SELECTORS`], as far as they are known.
fn properties(
    context: &RequestContext,
    software: Software<'_>,
    instance_id: [u8; 16],
) -> BTreeMap<&'static str, String> {
    let values = [
        // Kafka writes all of its UUIDs alike.
        Some(TopicId::from_bytes(instance_id).to_string()),
        Some(context.client_id.to_string()),
        software.map(|(name, _)| name.to_owned()),
        software.map(|(_, version)| version.to_owned()),
        context.host.map(|host| host.ip().to_canonical().to_string()),
        context.host.map(|host| host.port().to_string()),
    ];
    SELECTORS.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?))).collect()
}

fn export_request(
    push: &Push,
    subscription: &ClientSubscription,
    labels: &BTreeMap<&'static str, String>,
) -> Result<Vec<u8>, ErrorCode> {
    let limits = DecodeLimits { decompressed_bytes_max: subscription.bytes_max };
    let codec = push.codec.ok_or(ErrorCode::UnsupportedCompressionType)?;
    let refused = |code, why: &dyn std::error::Error| {
        // The response has no room for a message.
        tracing::info!(client = ?labels, error = semel_model::causes::one_line(why), "refused a client's metrics");
        code
    };
    let plain = codec.decompress(&push.metrics, &limits).map_err(|error| match error {
        BatchError::DecompressedTooLarge { .. } => refused(ErrorCode::TelemetryTooLarge, &error),
        _ => refused(ErrorCode::InvalidRecord, &error),
    })?;
    semel_runtime::telemetry::relabel(plain.into(), labels, |name| subscription.requested.includes(name))
        .map_err(|error| match error {
            PushError::TooLarge => refused(ErrorCode::TelemetryTooLarge, &error),
            PushError::Malformed(_) => refused(ErrorCode::InvalidRecord, &error),
        })
}
