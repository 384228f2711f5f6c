//! Which listeners may serve callers without a login.
//!
//! A listener needs a login, or is on loopback, or is in `semel.open.listeners`. Once a node has any login, loopback is not enough.
//! A cluster from before this rule keeps its ports, so a node whose own file does not settle the matter asks for the cluster's
//! [`ListenerPolicy`] before it binds.

use std::{
    net::{IpAddr, SocketAddr},
    sync::OnceLock,
    time::Duration,
};

use futures::future::select_all;
use semel_metadata::{
    config::{StaticConfigs, broker::SEMEL_OPEN_LISTENERS},
    listeners::{GRPC, ListenerPolicy, OpenListeners},
};
use semel_proto::{
    internal::v1::{DescribeQuorumRequest, probe_process_response},
    listeners::policy_in,
};

use crate::{
    config::{Report, host_of},
    controller_client::{Client, ControllerClient},
    identity::node::{Identity, Transport},
};

/// The remedy for a gRPC port at which every caller is a node.
pub const AUTHENTICATE_NODES: &str =
    "set semel.node.secret.file on every node, without semel.node.authentication=log";
const GUIDE: &str = "see \"Open listeners\" in docs/how-to/security.md";
/// Of one request to a controller, and between two.
const ASK_WITHIN: Duration = Duration::from_secs(3);
const ASK_PAUSE: Duration = Duration::from_millis(200);

static IN_FORCE: OnceLock<InForce> = OnceLock::new();

#[derive(Debug, Default)]
struct InForce {
    has_logins: bool,
    undeclared: Vec<probe_process_response::OpenListener>,
    refuses_remote_anonymous: bool,
}

/// A listener that serves callers without a login.
#[derive(Clone, Debug)]
pub struct OpenListener {
    /// As `semel.open.listeners` has it. What has gRPC's logins has its name.
    pub name: String,
    /// The node key that has its address, or `listeners`.
    pub key: &'static str,
    /// Where it is configured to listen.
    pub address: String,
    /// What others are told, if that is configured.
    pub advertised: Option<String>,
    /// How to give it a login.
    pub remedy: &'static str,
}

/// The listeners of one process that need no login.
#[derive(Debug)]
pub struct Exposure {
    /// Each with whether it goes to loopback unless it may be open: nobody has given it an address that is for other hosts.
    listeners: Vec<(OpenListener, bool)>,
    own: OpenListeners,
    has_logins: bool,
    /// In one of the modes for securing a running cluster.
    is_migrating: bool,
    /// It is exposed, and leaves it to the brokers whether a client needs a login.
    trusts_brokers: bool,
    /// Its logins are worth nothing beside controllers that serve anybody.
    needs_closed_controllers: bool,
    /// Its addresses stand for a declaration.
    is_open_by_address: bool,
}

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
#[error("{}; {GUIDE}", .0.join("; "))]
pub struct Exposed(Vec<String>);

/// The node keys whose listeners are bound to loopback instead of their default address.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct OnLoopback(Vec<&'static str>);

impl OnLoopback {
    /// Where the listener of `key` is bound.
    #[must_use]
    pub fn address(&self, key: &str, configured: &str) -> String {
        if self.0.contains(&key) { on_loopback(configured) } else { configured.to_owned() }
    }
}

impl Exposure {
    /// Of a node with these settings. `has_logins`: some listener of it asks for one.
    #[must_use]
    pub fn new(
        listeners: Vec<OpenListener>,
        has_logins: bool,
        settings: &StaticConfigs,
        identity: &Identity,
        report: &Report,
    ) -> Self {
        let is_local = |one: &OpenListener| {
            report.is_default(one.key) && one.advertised.as_deref().is_none_or(is_loopback)
        };
        Self {
            listeners: listeners.into_iter().map(|one| (one.clone(), is_local(&one))).collect(),
            own: OpenListeners::parse(settings.get(SEMEL_OPEN_LISTENERS.name()).map_or("", String::as_str)),
            has_logins,
            is_migrating: identity.only_logs
                || matches!(identity.transport(), Transport::AcceptsTls | Transport::PrefersTls),
            trusts_brokers: false,
            needs_closed_controllers: has_logins && identity.is_enforced(),
            is_open_by_address: false,
        }
    }

    /// Of a process whose only listener has gRPC's logins. `serves_clients`: brokers verify its clients.
    #[must_use]
    pub fn of_port(
        (key, address): (&'static str, &str),
        advertised: Option<&str>,
        serves_clients: bool,
        settings: &StaticConfigs,
        identity: &Identity,
        report: &Report,
    ) -> Self {
        let needs_certificate = identity.transport() == Transport::Tls;
        let listener = (!identity.is_enforced()).then(|| OpenListener {
            name: GRPC.to_owned(),
            key,
            address: address.to_owned(),
            advertised: advertised.map(str::to_owned),
            remedy: AUTHENTICATE_NODES,
        });
        let mut exposure = Self::new(listener.into_iter().collect(), false, settings, identity, report);
        if needs_certificate {
            exposure.behind_certificates(key);
        }
        exposure.trusts_brokers =
            serves_clients && identity.is_enforced() && !needs_certificate && !is_loopback(address);
        exposure
    }

    /// The listener of `key` takes only certificates of the nodes' CA. That keeps strangers out, but is a way around other logins.
    pub fn behind_certificates(&mut self, key: &str) {
        for (listener, is_local) in self.listeners.iter_mut().filter(|(one, _)| one.key == key) {
            (listener.address, *is_local) = (on_loopback(&listener.address), false);
        }
    }

    /// For a node that is all of its cluster, and whose every address is on loopback unless its owner has chosen another.
    #[must_use]
    pub fn standalone(mut self) -> Self {
        self.is_open_by_address = self.own == OpenListeners::default();
        if self.is_open_by_address {
            self.own.declare_all();
        }
        Self { needs_closed_controllers: false, ..self }
    }

    /// Whether the outcome depends on the cluster.
    #[must_use]
    pub fn needs_policy(&self) -> bool {
        let is_relying = self.needs_closed_controllers && !self.own.names(GRPC)
            || self.trusts_brokers && !self.own.covers(GRPC, false);
        !self.is_migrating
            && (is_relying || !self.decide(&ListenerPolicy::NEW).is_ok_and(|on| on.0.is_empty()))
    }

    /// Makes `--check-config` show what a new cluster would do.
    pub fn preview(&self, report: &mut Report) {
        let (on_loopback, problems) = self.judge(&ListenerPolicy::NEW);
        for (listener, _) in self.listeners.iter().filter(|(one, _)| on_loopback.0.contains(&one.key)) {
            report.change_default(listener.key, on_loopback.address(listener.key, &listener.address));
        }
        let unless = "unless its cluster was created with Semel 0.1, this node does not start";
        report.warn(problems.into_iter().map(|problem| format!("{unless}: {problem}; {GUIDE}")));
    }

    /// To be called once, before the listeners are bound. `policy` is awaited only if it matters.
    pub async fn settle(self, policy: impl Future<Output = ListenerPolicy>) -> Result<OnLoopback, Exposed> {
        let policy = if self.needs_policy() { policy.await } else { ListenerPolicy::NEW };
        let on_loopback = self.decide(&policy)?;
        let mut undeclared = Vec::new();
        for (listener, _) in self.listeners.iter().filter(|(one, _)| !self.own.names(&one.name)) {
            let address = on_loopback.address(listener.key, &listener.address);
            let is_exposed = !is_loopback(&address) && !self.own.covers(&listener.name, false);
            if on_loopback.0.contains(&listener.key) {
                tracing::info!("{} is {address}, because it needs no login; {GUIDE}", listener.key);
            } else if (is_exposed || self.has_logins || self.is_open_by_address && !is_loopback(&address))
                && !policy.open.covers(&listener.name, self.has_logins)
            {
                tracing::warn!("{}", self.problem(listener));
            }
            let (name, remedy) = (listener.name.clone(), listener.remedy.to_owned());
            undeclared.push(probe_process_response::OpenListener { name, is_exposed, remedy });
        }
        let refuses_remote_anonymous = self.trusts_brokers && !self.may_be_open(GRPC, &policy);
        IN_FORCE.get_or_init(|| InForce {
            has_logins: self.has_logins,
            undeclared,
            refuses_remote_anonymous,
        });
        Ok(on_loopback)
    }

    fn decide(&self, policy: &ListenerPolicy) -> Result<OnLoopback, Exposed> {
        let (on_loopback, problems) = self.judge(policy);
        if problems.is_empty() { Ok(on_loopback) } else { Err(Exposed(problems)) }
    }

    fn judge(&self, policy: &ListenerPolicy) -> (OnLoopback, Vec<String>) {
        let (mut on_loopback, mut problems) = (Vec::new(), Vec::new());
        for (listener, is_local) in
            self.listeners.iter().filter(|(one, _)| !self.may_be_open(&one.name, policy))
        {
            if *is_local && !self.has_logins {
                on_loopback.push(listener.key);
            } else if self.has_logins || !is_loopback(&listener.address) {
                problems.push(self.problem(listener));
            }
        }
        if self.needs_closed_controllers && !policy.authenticates_nodes && !self.may_be_open(GRPC, policy) {
            problems.push(format!(
                "clients must log in, but the controllers serve any caller, who can set passwords there: {AUTHENTICATE_NODES}"
            ));
        }
        problems.dedup();
        (OnLoopback(on_loopback), problems)
    }

    fn may_be_open(&self, name: &str, policy: &ListenerPolicy) -> bool {
        self.is_migrating
            || !policy.is_closed
            || [&self.own, &policy.open].iter().any(|declared| declared.covers(name, self.has_logins))
    }

    fn problem(&self, listener: &OpenListener) -> String {
        let OpenListener { name, key, address, remedy, .. } = listener;
        let setting = SEMEL_OPEN_LISTENERS.name();
        if self.has_logins {
            format!(
                "clients must log in, but listener {name} is a way around that: {remedy}, or add {name} to {setting}"
            )
        } else {
            format!(
                "anybody who can reach {address} ({key}) has access without a login: {remedy}, listen on 127.0.0.1, or set \
                 {setting}=* if the network is trusted"
            )
        }
    }
}

/// The policy of the cluster that these controllers have. It waits until one of them tells.
pub async fn policy_of(controllers: &[String]) -> ListenerPolicy {
    if controllers.is_empty() {
        return std::future::pending().await;
    }
    select_all(controllers.iter().map(|address| Box::pin(policy_at(address)))).await.0
}

async fn policy_at(address: &str) -> ListenerPolicy {
    let (controller, mut last_error) = (ControllerClient::new(vec![address.to_owned()]), None);
    let describe = |mut client: Client| async move { client.describe_quorum(DescribeQuorumRequest {}).await };
    loop {
        match controller.ask(ASK_WITHIN, describe).await.map(|quorum| policy_in(&quorum)) {
            Ok(Some(policy)) => return policy,
            Ok(None) => {}
            Err(error) if last_error == Some(error.code) => {}
            Err(error) => {
                tracing::warn!(controller = address, %error, "waiting for a controller before listening");
                last_error = Some(error.code);
            }
        }
        tokio::time::sleep(ASK_PAUSE).await;
    }
}

/// Whether this process turns away a client at `peer` that has no credential, whatever the brokers would say.
#[must_use]
pub fn refuses_anonymous(peer: SocketAddr) -> bool {
    IN_FORCE.get().is_some_and(|own| own.refuses_remote_anonymous) && !peer.ip().to_canonical().is_loopback()
}

/// Whether this process has logins, and its open listeners that its own file does not name.
pub(crate) fn undeclared() -> (bool, Vec<probe_process_response::OpenListener>) {
    IN_FORCE.get().map(|own| (own.has_logins, own.undeclared.clone())).unwrap_or_default()
}

/// A name may resolve to anything, so only `localhost` counts.
fn is_loopback(address: &str) -> bool {
    let host = host_of(address).trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

fn on_loopback(address: &str) -> String {
    format!("127.0.0.1{}", address.rfind(':').map_or("", |colon| &address[colon..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(
        address: &str,
        is_local: bool,
        has_logins: bool,
        own: &str,
        policy: &ListenerPolicy,
    ) -> String {
        let listener = OpenListener {
            name: GRPC.to_owned(),
            key: "grpc.listen",
            address: address.to_owned(),
            advertised: None,
            remedy: AUTHENTICATE_NODES,
        };
        let exposure = Exposure {
            listeners: vec![(listener, is_local)],
            own: OpenListeners::parse(own),
            has_logins,
            is_migrating: false,
            trusts_brokers: false,
            needs_closed_controllers: false,
            is_open_by_address: false,
        };
        exposure.decide(policy).map_or("refused".to_owned(), |on| on.address("grpc.listen", address))
    }

    #[test]
    fn a_listener_is_on_loopback_or_declared_open() {
        for (address, is_local, has_logins, own, expected) in [
            ("0.0.0.0:1", true, false, "", "127.0.0.1:1"),
            ("0.0.0.0:1", false, false, "", "refused"),
            ("host.example:1", false, false, "PLAINTEXT", "refused"),
            ("[::1]:1", false, false, "", "[::1]:1"),
            ("localhost:1", false, false, "", "localhost:1"),
            ("0.0.0.0:1", true, false, "*", "0.0.0.0:1"),
            ("0.0.0.0:1", false, false, "a, grpc", "0.0.0.0:1"),
            ("127.0.0.1:1", false, true, "", "refused"),
            ("0.0.0.0:1", true, true, "*", "refused"),
            ("0.0.0.0:1", true, true, "GRPC", "0.0.0.0:1"),
        ] {
            let found = outcome(address, is_local, has_logins, own, &ListenerPolicy::NEW);
            assert_eq!(found, expected, "{address} {is_local} {has_logins} {own}");
        }
    }

    #[test]
    fn an_earlier_cluster_keeps_its_ports() {
        let earlier = ListenerPolicy { is_closed: false, ..ListenerPolicy::NEW };
        for (is_local, has_logins) in [(true, false), (false, false), (true, true)] {
            assert_eq!(outcome("0.0.0.0:1", is_local, has_logins, "", &earlier), "0.0.0.0:1");
        }
    }
}
