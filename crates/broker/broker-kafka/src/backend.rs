//! The broker as the Kafka listener's backend.

use std::{
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use semel_broker_ops::{CLIENT_THREADS, ClientMetrics, Operations, QuotaKind, RequestContext};
use semel_env::Clock;
use semel_kafka_gateway::{
    ApiRange, Backend, Client, ConnectionInfo, FeatureLevel, FeatureRange, NodeInfo, Reply,
    RequestContext as Header, Traffic, fetch_session::SessionCache,
};
use semel_kafka_wire::{ApiKey, Request};
use semel_metadata::feature::{FEATURES, KRAFT_LEVEL, KRAFT_VERSION};
use semel_runtime::budget::{Acquire, Principal};

use crate::{
    call::Call,
    fetch::FetchSessions,
    range::Range,
    requests::{self, Services},
    rights,
};

/// Answers Kafka requests. Cheap to clone.
#[derive(Clone)]
pub struct KafkaBackend {
    services: Arc<Services>,
}

impl KafkaBackend {
    /// `clock` ages the fetch sessions.
    #[must_use]
    pub fn new(operations: Operations, sessions: SessionCache, clock: Arc<dyn Clock>) -> Self {
        let fetch_sessions = Arc::new(FetchSessions { cache: sessions, clock });
        let held_heartbeats = Arc::default();
        Self { services: Arc::new(Services { operations, fetch_sessions, held_heartbeats }) }
    }
}

impl Backend for KafkaBackend {
    type Range = Range;

    fn call(&self, header: &Header, mut request: Request) -> Reply<Range> {
        crate::repeats::remove(&mut request);
        let call = Call::new(header, &self.services.access);
        rights::refusal(&call, &request).unwrap_or_else(|| requests::dispatch(&self.services, call, request))
    }

    fn apis(&self) -> Vec<ApiRange> {
        // As in Kafka, clients are not offered these where their metrics would go nowhere.
        let is_telemetry = |key| matches!(key, ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry);
        requests::served()
            .filter(|key| !is_telemetry(*key) || ClientMetrics::is_served())
            .filter_map(ApiRange::all)
            .collect()
    }

    fn outlives_its_client(&self, key: ApiKey) -> bool {
        requests::is_change(key)
    }

    fn charge(&self, client: &Client, traffic: Traffic, bytes: u64) -> Duration {
        let kind = match traffic {
            Traffic::Produced => QuotaKind::Produce,
            Traffic::Fetched => QuotaKind::Fetch,
            Traffic::RequestTime => QuotaKind::RequestTime,
        };
        self.services.quotas.charge_client(&client.user, &client.id, kind, bytes)
    }

    fn poll_thread(
        user: &Arc<str>,
        queued: &mut Option<Acquire>,
        cx: &mut Context<'_>,
    ) -> Poll<impl Sized + use<>> {
        CLIENT_THREADS.poll_acquire(|| Principal::User(user.clone()), queued, cx)
    }

    fn admit(&self, peer: std::net::IpAddr) -> Duration {
        self.services.quotas.admit_connection(peer)
    }

    fn closed(&self, connection: &ConnectionInfo) {
        self.services.shares.disconnected(connection.id);
    }

    fn node(&self) -> NodeInfo {
        let cluster = &self.services.cluster;
        let image = cluster.image(RequestContext::broker());
        let supported = FEATURES.iter().map(|one| FeatureRange {
            name: one.name,
            min: *one.levels.start(),
            max: *one.levels.end(),
        });
        let kraft = FeatureRange { name: KRAFT_VERSION, min: KRAFT_LEVEL, max: KRAFT_LEVEL };
        NodeInfo {
            cluster_id: image.cluster_id().map(str::to_owned),
            node_id: Some(cluster.broker_id().get()),
            supported_features: supported.chain([kraft]).collect(),
            finalized_features: cluster
                .finalized_features(&image)
                .chain([(KRAFT_VERSION, KRAFT_LEVEL)])
                .map(|(name, level)| FeatureLevel { name, level })
                .collect(),
            // Java's producer believes the levels of the greatest epoch, and none at -1.
            finalized_features_epoch: i64::try_from(image.index().get()).unwrap_or(i64::MAX),
        }
    }
}
