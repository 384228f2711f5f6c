//! GetTelemetrySubscriptions and PushTelemetry (KIP-714).

use semel_broker_ops::{ClientMetrics, Push, Software};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, PushTelemetryRequest,
        PushTelemetryResponse,
    },
};
use semel_model::TopicId;
use semel_record::Codec;

use crate::call::Call;

/// Clients take the first that they have.
const CODECS: [Codec; 4] = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];

fn software(call: &Call) -> Software<'_> {
    call.software.as_deref().map(|software| (&*software.name, &*software.version))
}

pub(crate) fn subscriptions(
    metrics: &ClientMetrics,
    call: &Call,
    request: &GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    match metrics.subscribe(&call.context, software(call), request.client_instance_id.into_bytes()) {
        Ok(subscription) => GetTelemetrySubscriptionsResponse {
            client_instance_id: TopicId::from_bytes(subscription.instance_id).0,
            subscription_id: subscription.id,
            accepted_compression_types: CODECS.map(|codec| codec.id().cast_signed()).into(),
            push_interval_ms: subscription.requested.interval_ms,
            telemetry_max_bytes: i32::try_from(subscription.bytes_max).unwrap_or(i32::MAX),
            // Kafka asks for deltas. A push may be dropped on its way, and cumulative counts lose nothing by that.
            delta_temporality: false,
            requested_metrics: subscription.requested.prefixes.into_iter().map(KString::from).collect(),
            ..Default::default()
        },
        Err(error_code) => GetTelemetrySubscriptionsResponse { error_code, ..Default::default() },
    }
}

pub(crate) async fn push(
    metrics: &ClientMetrics,
    call: &Call,
    request: PushTelemetryRequest,
) -> PushTelemetryResponse {
    let push = Push {
        instance_id: request.client_instance_id.into_bytes(),
        subscription_id: request.subscription_id,
        is_last: request.terminating,
        codec: Codec::from_id(request.compression_type.cast_unsigned()),
        metrics: request.metrics,
    };
    let error_code = metrics.push(&call.context, software(call), push).await.err().unwrap_or(ErrorCode::None);
    PushTelemetryResponse { error_code, ..Default::default() }
}
