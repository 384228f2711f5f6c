//! What follows from a broker's file: its own settings by Kafka's names, its addresses, and the limits of its Kafka listener.

use std::{net::SocketAddr, time::Duration};

use semel_kafka_gateway::{Config as GatewayConfig, ListenerConfig, fetch_session::SessionConfig};
use semel_metadata::{
    config::{Effective, StaticConfigs, broker::*},
    listeners::Override,
};
use semel_node::config::redacted_url;
use semel_runtime::budget::memory;

use crate::{
    config::{Config, are_named},
    error::StartError,
};

/// Kafka's number for "no limit".
const NO_LIMIT: usize = i32::MAX as usize;

/// A listener, with the host and port that its clients are told.
type Told<'a> = (&'a ListenerConfig, &'a (String, u16));

/// The file's settings, and by Kafka's names what it says of this broker in its own words: what clients are told of both.
pub(crate) fn static_configs(config: &Config, listeners: &[Told<'_>]) -> StaticConfigs {
    let id = config.id;
    let list = |address: fn(&Told<'_>) -> String| {
        let entries: Vec<_> =
            listeners.iter().map(|one| format!("{}://{}", one.0.name, address(one))).collect();
        entries.join(",")
    };
    let log_dirs: Vec<_> = config.log_dirs.iter().map(|dir| dir.display().to_string()).collect();
    let own = [
        (ADVERTISED_LISTENERS.name(), list(|(_, (host, port))| joined(host, *port))),
        (BROKER_ID.name(), id.to_string()),
        (BROKER_RACK.name(), config.rack.clone().unwrap_or_default()),
        (LISTENERS.name(), list(|(listener, _)| listener.bind.clone())),
        (LOG_DIRS.name(), log_dirs.join(",")),
        (NODE_ID.name(), id.to_string()),
    ];
    let mut settings = config.settings.clone();
    // Listeners have taken theirs, and DescribeConfigs shows the rest.
    settings.retain(|name, _| Override::parse(name).is_none());
    if let Some(url) = settings.get_mut(SASL_OAUTHBEARER_JWKS_ENDPOINT_URL.name()) {
        *url = redacted_url(url);
    }
    // By it the heartbeats know whether the addresses are published.
    if !are_named(&settings) {
        settings.remove(LISTENER_SECURITY_PROTOCOL_MAP.name());
    }
    settings.extend(own.map(|(name, value)| (name.to_owned(), value)));
    settings.retain(|name, value| name != BROKER_RACK.name() || !value.is_empty());
    settings
}

/// What the cluster is told of the gRPC address: as for the Kafka listener, a server on all addresses that advertises
/// none tells `localhost`, never an address that nobody can connect to.
pub(crate) fn grpc_address(config: &Config, bound: SocketAddr) -> Result<String, StartError> {
    let listener = ListenerConfig {
        name: "gRPC".to_owned(),
        bind: bound.to_string(),
        advertised: config.grpc_advertised.clone(),
    };
    let (host, port) = listener.advertised(bound).ok_or_else(|| StartError::Advertised {
        setting: "grpc.advertised",
        address: config.grpc_advertised.clone().unwrap_or_default(),
    })?;
    if config.grpc_advertised.is_none() && bound.ip().is_unspecified() {
        tracing::warn!(%bound, told = host, "grpc.advertised is not set: only clients on this host can connect");
    }
    Ok(joined(&host, port))
}

fn joined(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// How the Kafka listener treats connections.
pub(crate) fn gateway_config(effective: &Effective, open_files: u64) -> GatewayConfig {
    /// Far enough for "never", and near enough to be added to any instant.
    const NEVER: Duration = Duration::from_hours(30 * 365 * 24);
    let defaults = GatewayConfig::default();
    let idle = u64::try_from(effective.value(CONNECTIONS_MAX_IDLE_MS));
    GatewayConfig {
        frame_bytes_max: effective.size(SOCKET_REQUEST_MAX_BYTES),
        connections_max: connections_max(effective, open_files),
        connections_per_ip_max: effective.size(MAX_CONNECTIONS_PER_IP),
        idle_max: idle.map_or(NEVER, Duration::from_millis).min(NEVER),
        request_bytes_max: match effective.size(QUEUED_MAX_REQUEST_BYTES) {
            // Kafka's "no limit" (-1, and 0): there is always one here.
            0 => memory::KAFKA_REQUESTS.bytes(defaults.request_bytes_max),
            asked => asked,
        },
        ..defaults
    }
}

/// `max.connections`, but at most half of the files that the process may have open: the other half is for logs.
pub(crate) fn connections_max(effective: &Effective, open_files: u64) -> usize {
    /// An idle one, and the read buffer that no budget counts.
    const CONNECTION_BYTES: usize = 16 << 10;
    let asked = match effective.size(MAX_CONNECTIONS) {
        NO_LIMIT => {
            memory::KAFKA_CONNECTIONS.entries(CONNECTION_BYTES, GatewayConfig::default().connections_max)
        }
        asked => asked,
    };
    let room = usize::try_from(open_files / 2).unwrap_or(usize::MAX).max(1);
    if asked > room {
        tracing::warn!(
            asked,
            connections_max = room,
            open_files,
            "the open file limit is too low for max.connections: raise it (ulimit -n)"
        );
    }
    asked.min(room)
}

/// The bounds of the incremental fetch sessions.
pub(crate) fn session_config(effective: &Effective) -> SessionConfig {
    const PARTITION_BYTES: usize = 256;
    let defaults = SessionConfig::default();
    SessionConfig {
        slots: effective.size(MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS),
        partitions_max: memory::FETCH_SESSION_PARTITIONS.entries(PARTITION_BYTES, defaults.partitions_max),
        ..defaults
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use semel_metadata::{ClusterImage, config::resolve_broker};

    use super::*;

    fn effective(settings: &[(&str, &str)]) -> Effective {
        let mut config = crate::config::tests::config();
        config.settings =
            settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        config.validate().unwrap();
        resolve_broker(&ClusterImage::new(), config.id, &Arc::new(config.settings))
    }

    #[test]
    fn settings_of_the_file_are_in_force() {
        let defaults = gateway_config(&effective(&[]), 1 << 20);
        // These follow the machine's memory.
        let GatewayConfig { connections_max, request_bytes_max, .. } = defaults;
        let expected = GatewayConfig { connections_max, request_bytes_max, ..GatewayConfig::default() };
        assert_eq!(defaults, GatewayConfig { connections_per_ip_max: NO_LIMIT, ..expected });
        assert_eq!(session_config(&effective(&[])).slots, SessionConfig::default().slots);

        let settings = effective(&[
            ("max.connections", "50000"),
            ("max.connections.per.ip", "7"),
            ("queued.max.request.bytes", "209715200"),
            ("connections.max.idle.ms", "1000"),
            ("max.incremental.fetch.session.cache.slots", "3"),
        ]);
        let config = gateway_config(&settings, 1 << 20);
        assert_eq!((config.connections_max, config.connections_per_ip_max), (50_000, 7));
        assert_eq!((config.request_bytes_max, config.idle_max), (200 << 20, Duration::from_secs(1)));
        assert_eq!(session_config(&settings).slots, 3);
    }

    #[test]
    fn what_clients_are_told_has_no_password() {
        let mut config = crate::config::tests::config();
        for prefix in ["", "listener.name.grpc."] {
            let name = format!("{prefix}sasl.oauthbearer.jwks.endpoint.url");
            config.settings.insert(name, "https://user:hunter2@issuer.example/keys#hunter2".to_owned());
        }
        let told = format!("{:?}", static_configs(&config, &[]));
        assert!(told.contains("issuer.example/keys") && !told.contains("hunter2"), "{told}");
    }

    #[test]
    fn connections_leave_room_for_logs() {
        assert_eq!(gateway_config(&effective(&[]), 1024).connections_max, 512);
        assert_eq!(gateway_config(&effective(&[("max.connections", "100")]), 1024).connections_max, 100);
        assert_eq!(gateway_config(&effective(&[("max.connections", "1000")]), 1024).connections_max, 512);
    }

    #[test]
    fn a_large_request_does_not_raise_the_memory_for_all() {
        let large = gateway_config(&effective(&[("socket.request.max.bytes", "1073741824")]), 1 << 20);
        assert_eq!(large.validate(), Ok(()));
        assert_eq!(large.request_bytes_max, gateway_config(&effective(&[]), 1 << 20).request_bytes_max);
    }

    #[test]
    fn nobody_is_told_an_address_that_can_not_be_reached() {
        let told = |advertised: Option<&str>, bound: &str| {
            let mut config = crate::config::tests::config();
            config.grpc_advertised = advertised.map(str::to_owned);
            grpc_address(&config, bound.parse().unwrap()).ok()
        };
        assert_eq!(told(None, "0.0.0.0:9190").as_deref(), Some("localhost:9190"));
        assert_eq!(told(None, "[::]:9190").as_deref(), Some("localhost:9190"));
        assert_eq!(told(None, "127.0.0.1:9190").as_deref(), Some("127.0.0.1:9190"));
        assert_eq!(told(None, "[::1]:9190").as_deref(), Some("[::1]:9190"));
        assert_eq!(told(Some("broker-0.semel:0"), "0.0.0.0:9190").as_deref(), Some("broker-0.semel:9190"));
        assert_eq!(told(Some("broker-0"), "0.0.0.0:9190"), None);
    }
}
