//! Whether brokers' advertised Kafka addresses respond, tried from each broker and from the caller's host.

use std::{net::SocketAddr, time::Duration};

use semel_client::{
    Cluster, NodeResult,
    diagnosis_v1::{CheckListenersResponse, ListenerCheck},
    v1,
};
use semel_model::causes::one_line;
use tokio::{net::TcpStream, task::JoinSet};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

pub(crate) const REMEDY: &str = "If clients cannot connect, correct kafka.advertised or advertised.listeners and restart the broker. \
    No change is needed if the address works only from the clients' network, as with a port mapping or Kubernetes.";

/// One listener of one broker.
#[derive(Clone, Debug, Default)]
pub(crate) struct Address {
    pub(crate) broker: i32,
    pub(crate) listener: ListenerCheck,
    /// Why the caller's host could not connect.
    pub(crate) local_error: Option<String>,
    /// Another broker that advertises the same address.
    pub(crate) shared_with: Option<i32>,
}

impl Address {
    /// A connection from the caller's host outweighs a failed connection from the broker, which may be in a container.
    pub(crate) const fn works(&self) -> bool {
        let is_other_service = self.listener.connected && !self.listener.error.is_empty();
        self.local_error.is_none() && self.shared_with.is_none() && !is_other_service
    }

    /// Whether some client can probably use it. A broker's connection to a loopback address does not show that.
    pub(crate) fn may_work(&self) -> bool {
        let ListenerCheck { advertised, error, in_use, .. } = &self.listener;
        let is_loopback = advertised.starts_with("localhost:")
            || advertised.parse().is_ok_and(|at: SocketAddr| at.ip().is_loopback());
        self.works() || *in_use || error.is_empty() && !is_loopback && self.shared_with.is_none()
    }

    pub(crate) fn problem(&self) -> String {
        let what = match (self.shared_with, &self.local_error) {
            (Some(other), _) => &format!("broker {other} also advertises"),
            (None, None) => "does not respond to the broker's own Kafka request",
            (None, Some(_)) if self.listener.error.is_empty() => "cannot be reached from this host",
            (None, Some(_)) => "cannot be reached from this host or from the broker",
        };
        format!(
            "broker {} advertises the Kafka address {}, which {what}",
            self.broker, self.listener.advertised
        )
    }

    pub(crate) fn facts(&self) -> [String; 4] {
        let ListenerCheck { name, bound, error, in_use, .. } = &self.listener;
        [
            format!("listener {name} is bound to {bound}"),
            format!("tried from this host: {}", self.local_error.as_deref().unwrap_or("connected")),
            format!(
                "tried from broker {}: {}",
                self.broker,
                if error.is_empty() { "connected" } else { error }
            ),
            format!(
                "{} client has produced or fetched on this listener in the last 10 min{}",
                if *in_use { "a" } else { "no" },
                if *in_use { ", possibly through another address" } else { "" }
            ),
        ]
    }
}

/// The addresses of each broker in service, and the results of the brokers that could not be checked.
pub(crate) async fn check(cluster: &Cluster) -> (Vec<Address>, Vec<NodeResult<CheckListenersResponse>>) {
    let nodes = Box::pin(cluster.inspector().listeners()).await;
    let (checked, failed): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| node.result.is_ok());
    let responses = checked.iter().filter_map(|node| Some((node.broker?.get(), node.result.as_ref().ok()?)));
    let all: Vec<_> = responses
        .flat_map(|(broker, response)| response.listeners.iter().map(move |one| (broker, one.clone())))
        .collect();
    let mut attempts = JoinSet::new();
    for (broker, listener) in all.iter().cloned() {
        let shared_with = all
            .iter()
            .find(|(id, other)| *id != broker && other.advertised == listener.advertised)
            .map(|(id, _)| *id);
        attempts.spawn(async move {
            let local_error =
                match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&listener.advertised)).await {
                    Ok(connected) => connected.err().map(|error| error.to_string()),
                    Err(_) => Some(format!("no connection within {CONNECT_TIMEOUT:?}")),
                };
            Address { broker, listener, local_error, shared_with }
        });
    }
    let mut addresses = attempts.join_all().await;
    addresses.sort_by(|a, b| (a.broker, &a.listener.name).cmp(&(b.broker, &b.listener.name)));
    (addresses, failed)
}

/// The advertised addresses that do not respond or could not be checked. The notes have no severity: they do not make a cluster unhealthy.
pub async fn address_notes(cluster: &Cluster) -> Vec<v1::HealthCause> {
    let note = |kind: &str, subject, message, remedy: &str| v1::HealthCause {
        kind: kind.to_owned(),
        subject,
        message,
        remedy: remedy.to_owned(),
        ..Default::default()
    };
    let (addresses, failed) = check(cluster).await;
    if addresses.is_empty() && failed.is_empty() {
        let message = "no broker in service was found, so no advertised address was checked".to_owned();
        return vec![note("address_unchecked", "cluster".to_owned(), message, "Run the check again.")];
    }
    let unreachable = addresses.iter().filter(|one| !one.works()).map(|one| {
        let subject = format!("broker {} listener {}", one.broker, one.listener.name);
        note("address_unreachable", subject, format!("{}; {}", one.problem(), one.facts().join("; ")), REMEDY)
    });
    let unchecked = failed.into_iter().filter_map(|node| {
        let (subject, error) = (format!("broker {}", node.broker?), node.result.err()?);
                    let message = format!("a request from this host to its advertised gRPC address {} failed, so its Kafka addresses were not checked: {}", node.address, one_line(&error));
Some(note("address_unchecked", subject, message, "If gRPC clients cannot connect, correct grpc.advertised and restart the broker."))
    });
    unreachable.chain(unchecked).collect()
}
