//! The backend's quotas on request time and on new connections.

use std::time::Duration;

use semel_kafka_gateway::Config;
use semel_kafka_wire::{ApiKey, Response};
use tokio::time::Instant;

use crate::support::{Toy, metadata, start};

const PAUSE: Duration = Duration::from_millis(200);

#[tokio::test]
async fn any_request_costs_time_and_a_client_over_its_quota_rests() {
    let toy = Toy { rest: PAUSE, ..Toy::new(b"") };
    let server = start(Config::default(), &toy).await;
    let (mut client, began) = (server.connect().await, Instant::now());
    for id in 1..=2 {
        client.send(&metadata(id)).await;
        let Some((_, Response::Metadata(response))) = client.response(ApiKey::Metadata, 9).await else {
            panic!()
        };
        assert_eq!(response.throttle_time_ms, 200);
    }
    assert!(began.elapsed() >= PAUSE);
    let charged = toy.charged.lock().unwrap();
    assert!(charged.len() == 2 && charged.iter().all(|(_, nanos)| *nanos > 0), "{charged:?}");
}

#[tokio::test]
async fn a_connection_over_the_rate_waits_or_is_closed() {
    let toy = Toy::new(b"");
    *toy.admissions.lock().unwrap() = vec![PAUSE, Duration::from_secs(3600)];
    let (server, began) = (start(Config::default(), &toy).await, Instant::now());
    assert!(server.connect().await.is_closed().await);
    let mut client = server.connect().await;
    client.send(&metadata(1)).await;
    assert_eq!(client.metadata().await, Some(1));
    assert!(began.elapsed() >= PAUSE);
    assert_eq!(server.metric("semel_kafka_connections_throttled_total"), 2);
}
