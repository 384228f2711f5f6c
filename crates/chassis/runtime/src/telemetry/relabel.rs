//! The metrics that a client has pushed, checked and given their sender's identity. No I/O.
//!
//! A decoded message can be a hundred times larger than its bytes, so a push is taken apart level by level, and only one small part is
//! decoded at a time. Each part is decoded, because a collector refuses a whole request for one bad part, with other clients' metrics.

use std::collections::BTreeMap;

use bytes::Bytes;
use opentelemetry_proto::{
    tonic::{common::v1::InstrumentationScope, metrics::v1::Metric, resource::v1::Resource},
    transform::common::tonic::Attributes,
};
use prost::Message;

/// Of one metric, resource or scope.
const PART_BYTES_MAX: usize = 64 << 10;
/// The labels are repeated for each. Kafka's clients have one.
const RESOURCES_MAX: usize = 16;
const LABEL_BYTES_MAX: usize = 256;
/// The attributes that tell nodes apart, so that no client can pass for one.
const RESERVED_PREFIXES: [&str; 2] = ["service.", "semel."];

/// The reason why a push is not passed on.
#[derive(Debug, thiserror::Error)]
pub enum PushError {
    /// It is not OpenTelemetry's `MetricsData`.
    #[error("the metrics are not OTLP")]
    Malformed(#[from] prost::DecodeError),
    /// It is beyond a bound of its parts.
    #[error(
        "a metric has more than {PART_BYTES_MAX} bytes, or there are more than {RESOURCES_MAX} resources"
    )]
    TooLarge,
}

/// OTLP's `MetricsData` and its export request, with the entries left encoded.
#[derive(Message)]
struct Envelope {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    entries: Vec<Bytes>,
}

/// `ResourceMetrics` (a resource and its scopes) or `ScopeMetrics` (a scope and its metrics), likewise.
#[derive(Message)]
struct Level {
    #[prost(bytes = "bytes", tag = "1")]
    owner: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    entries: Vec<Bytes>,
}

/// An export request with the metrics of `push` whose names are `wanted`; empty if there are none. Each resource gets `labels` in
/// place of its own attributes of those names.
///
/// Errors: [`PushError`].
pub fn relabel(
    push: Bytes,
    labels: &BTreeMap<&'static str, String>,
    wanted: impl Fn(&str) -> bool,
) -> Result<Vec<u8>, PushError> {
    // The Java client repeats its resource for each metric.
    let mut resources: BTreeMap<Bytes, BTreeMap<Bytes, Vec<Bytes>>> = BTreeMap::new();
    for entry in Envelope::decode(push)?.entries {
        let resource = Level::decode(entry)?;
        let kept = wanted_scopes(resource.entries, &wanted)?;
        // One look for each entry: a comparison may read the whole resource.
        if !kept.is_empty() {
            let scopes = resources.entry(resource.owner).or_default();
            kept.into_iter().for_each(|scope| scopes.entry(scope.owner).or_default().extend(scope.entries));
        }
        if resources.len() > RESOURCES_MAX {
            return Err(PushError::TooLarge);
        }
    }
    let entries = resources.into_iter().map(|(resource, scopes)| {
        let scopes = scopes.into_iter().map(|(owner, entries)| encoded(&Level { owner, entries }));
        Ok(encoded(&Level { owner: encoded(&labelled(part(&resource)?, labels)), entries: scopes.collect() }))
    });
    Ok(Envelope { entries: entries.collect::<Result<_, PushError>>()? }.encode_to_vec())
}

/// The scopes that have a wanted metric, with only those.
fn wanted_scopes(entries: Vec<Bytes>, wanted: impl Fn(&str) -> bool) -> Result<Vec<Level>, PushError> {
    let mut scopes = Vec::new();
    for entry in entries {
        let Level { owner, entries } = Level::decode(entry)?;
        part::<InstrumentationScope>(&owner)?;
        let mut kept = Vec::new();
        for metric in entries {
            let name = part::<Metric>(&metric)?.name;
            kept.extend((!name.is_empty() && wanted(&name)).then_some(metric));
        }
        scopes.extend((!kept.is_empty()).then_some(Level { owner, entries: kept }));
    }
    Ok(scopes)
}

fn part<M: Message + Default>(bytes: &[u8]) -> Result<M, PushError> {
    if bytes.len() > PART_BYTES_MAX {
        return Err(PushError::TooLarge);
    }
    Ok(M::decode(bytes)?)
}

fn encoded(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

fn labelled(mut resource: Resource, labels: &BTreeMap<&'static str, String>) -> Resource {
    resource.attributes.retain(|own| {
        !labels.contains_key(&*own.key) && !RESERVED_PREFIXES.iter().any(|prefix| own.key.starts_with(prefix))
    });
    let labels = labels.iter().map(|(name, value)| {
        opentelemetry::KeyValue::new(*name, value[..value.floor_char_boundary(LABEL_BYTES_MAX)].to_owned())
    });
    resource.attributes.extend(Attributes::from(labels).0);
    resource
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::metrics::v1::{MetricsData, ResourceMetrics, ScopeMetrics};

    use super::*;

    fn entry(attributes: &[(&'static str, &str)], names: &[&str]) -> ResourceMetrics {
        let attributes =
            attributes.iter().map(|(name, value)| opentelemetry::KeyValue::new(*name, (*value).to_owned()));
        let metrics = names.iter().map(|name| Metric { name: (*name).to_owned(), ..Metric::default() });
        ResourceMetrics {
            resource: Some(Resource { attributes: Attributes::from(attributes).0, ..Resource::default() }),
            scope_metrics: vec![ScopeMetrics { metrics: metrics.collect(), ..ScopeMetrics::default() }],
            ..ResourceMetrics::default()
        }
    }

    fn relabelled(push: Bytes) -> Result<Vec<ResourceMetrics>, PushError> {
        let labels = [("client_id", "é".repeat(200))].into();
        let request = relabel(push, &labels, |name| name.starts_with("a."))?;
        Ok(MetricsData::decode(&*request).unwrap().resource_metrics)
    }

    fn push(resource_metrics: Vec<ResourceMetrics>) -> Bytes {
        encoded(&MetricsData { resource_metrics })
    }

    #[test]
    fn wanted_metrics_share_a_resource_with_the_senders_identity() {
        let own = [("group_id", "g"), ("client_id", "another"), ("service.name", "semel-broker")];
        let pushed = push(vec![entry(&own, &["a.1", "b.1"]), entry(&own, &["a.2"]), entry(&[], &["b.2"])]);
        let expected = entry(&[("group_id", "g"), ("client_id", &"é".repeat(128))], &["a.1", "a.2"]);
        assert_eq!(relabelled(pushed).unwrap(), [expected]);
    }

    #[test]
    fn a_push_that_is_broken_or_beyond_its_bounds_is_refused() {
        let wrapped = |entry: Bytes| encoded(&Level { owner: Bytes::new(), entries: vec![entry] });
        let broken_metric =
            encoded(&Envelope { entries: vec![wrapped(wrapped(Bytes::from_static(b"\x0a\x05a")))] });
        for broken in [Bytes::from_static(b"\xff"), broken_metric] {
            assert!(matches!(relabelled(broken), Err(PushError::Malformed(_))));
        }
        let many = (0..=RESOURCES_MAX).map(|n| entry(&[("n", &n.to_string())], &["a.1"])).collect();
        for large in [many, vec![entry(&[], &[&"a.".repeat(PART_BYTES_MAX)])]] {
            assert!(matches!(relabelled(push(large)), Err(PushError::TooLarge)));
        }
    }
}
