//! A cluster with SCRAM and an authorizer, and its super user.

use std::fs;
use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::messages as m;
use semel_kafka_wire::messages::create_acls::AclCreation;
use semel_tests::cluster::{Cluster, Node};
use semel_tests::node::{Dev, Kind, free_port};
use semel_tests::programs::Programs;
use semel_tests::typed::Client;
use semel_tests::wait;
use semel_tests::wire::LIMIT;
use serde_json::json;
use tempfile::TempDir;

use super::grpc::{Connection, Identity};
use super::login;
use super::table::Rule;

pub(crate) const ADMIN: &str = "admin";

const SETTINGS: [(&str, &str); 12] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:admin"),
    ("sasl.enabled.mechanisms", login::MECHANISM),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    // The fixture's members stay without heartbeats.
    ("group.consumer.max.session.timeout.ms", "600000"),
    ("group.consumer.session.timeout.ms", "600000"),
    ("group.share.max.session.timeout.ms", "600000"),
    ("group.share.session.timeout.ms", "600000"),
    ("group.streams.max.session.timeout.ms", "600000"),
    ("group.streams.session.timeout.ms", "600000"),
];

pub(crate) enum Nodes {
    One(Dev),
    Separate(Cluster),
}

pub(crate) struct Secured {
    pub(crate) nodes: Nodes,
    pub(crate) admin: Client,
    kafka: SocketAddr,
    /// To the broker; Apache Kafka has none.
    grpc: Option<Connection>,
    _secret: TempDir,
}

impl Secured {
    /// `semel dev` or the peer, with further settings.
    pub(crate) fn start(more: &[(&str, &str)]) -> Result<Self> {
        let (secret, path) = write_secret()?;
        let is_kept = |(name, _): &&(&str, &str)| more.iter().all(|(given, _)| given != name);
        let mut settings: Vec<_> = SETTINGS
            .iter()
            .filter(is_kept)
            .chain(more)
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let start = |settings: &[String]| Dev::set(&settings.iter().map(String::as_str).collect::<Vec<_>>());
        if Kind::from_env() == Kind::Semel {
            settings.push(format!("semel.node.secret.file={path}"));
            let node = start(&settings)?;
            let addresses = node.addresses();
            return Self::of_semel(Nodes::One(node), addresses.kafka, addresses.grpc, secret);
        }
        // Kafka's nodes, and whoever makes the first user, are anonymous on listeners of their own.
        let at = || free_port().map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let (kafka, inner, controller) = (at()?, at()?, at()?);
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        settings.extend([
            format!("listeners=CLIENTS://{kafka},EXTERNAL://{inner},CONTROLLER://{controller}"),
            format!("advertised.listeners=CLIENTS://{kafka},EXTERNAL://{inner}"),
            format!("controller.quorum.voters=0@{controller}"),
            format!("listener.name.clients.scram-sha-256.sasl.jaas.config={module} required;"),
            "listener.security.protocol.map=CLIENTS:SASL_PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT"
                .into(),
            "super.users=User:admin;User:ANONYMOUS".into(),
            "share.coordinator.state.topic.num.partitions=1".into(),
        ]);
        let nodes = Nodes::One(start(&settings)?);
        let mut secured = Self { nodes, admin: Client::open(inner)?, kafka, grpc: None, _secret: secret };
        secured.add_users(&[ADMIN])?;
        secured.admin = secured.client(ADMIN)?;
        Ok(secured)
    }

    /// Semel with each role in a process of its own.
    pub(crate) fn start_separate() -> Result<Self> {
        let (secret, path) = write_secret()?;
        let mut cluster = Cluster::planned(Programs::default(), [1, 1, 1], &SETTINGS)?;
        for node in cluster.nodes() {
            let mut own = vec![("semel.node.secret.file", path.as_str())];
            if !matches!(node, Node::Broker(_)) {
                own.extend(
                    SETTINGS
                        .iter()
                        .filter(|(name, _)| name.ends_with(".ms") || name.ends_with(".partitions")),
                );
            }
            // As on Kafka and in `semel dev`, whose answers the tables have.
            own.extend(matches!(node, Node::Broker(_)).then_some(("auto.create.topics.enable", "true")));
            cluster.set_file(node, &own);
        }
        cluster.start_nodes(&cluster.nodes())?;
        let (kafka, grpc) = (cluster.kafka(), cluster.grpc_of(0));
        Self::of_semel(Nodes::Separate(cluster), kafka, grpc, secret)
    }

    fn of_semel(nodes: Nodes, kafka: SocketAddr, grpc: SocketAddr, secret: TempDir) -> Result<Self> {
        let grpc = Connection::open(grpc)?;
        let change =
            json!({"name": login::MECHANISM, "operation": "OPERATION_SET", "value": login::credential()});
        let user = json!({"type": "RESOURCE_TYPE_USER", "name": ADMIN, "changes": [change]});
        grpc.ask(&Self::node(), "AdminService/AlterConfigs", &user)
            .context("making the first user as a node")?;
        let mut admin = Client::open(kafka)?;
        login::log_in(&mut admin, ADMIN)?;
        Ok(Self { nodes, admin, kafka, grpc: Some(grpc), _secret: secret })
    }

    pub(crate) fn node() -> Identity {
        Identity::Node(login::node_proof(login::NODE_SECRET))
    }

    /// Whether this is Apache Kafka.
    pub(crate) fn is_peer(&self) -> bool {
        self.grpc.is_none()
    }

    /// A new Kafka connection of a user's.
    pub(crate) fn client(&self, user: &str) -> Result<Client> {
        let mut client = Client::open(self.kafka)?;
        login::log_in(&mut client, user)?;
        Ok(client)
    }

    pub(crate) fn broker(&self) -> Result<Connection> {
        self.grpc.clone().context("the peer has no gRPC")
    }

    /// A connection to the coordinator of `GROUP` or `TRANSACTION`.
    pub(crate) fn coordinator(&self, kind: &str) -> Result<Connection> {
        let request = json!({"type": format!("COORDINATOR_TYPE_{kind}"), "key": "any"});
        let found = wait::until(format!("a {kind} coordinator"), LIMIT, || {
            Ok(self.broker()?.ask(&Self::node(), "ClusterService/FindCoordinator", &request).ok())
        })?;
        Connection::open(found["grpc_addresses"][0].as_str().context("an address")?.parse()?)
    }

    /// A user's login for gRPC.
    pub(crate) fn identity(&self, user: &str) -> Result<Identity> {
        let request = json!({"mechanism": login::MECHANISM, "client_first": login::client_first(user)});
        let challenge =
            self.broker()?.ask(&Identity::Unauthenticated, "AuthenticationService/Challenge", &request)?;
        let server_first = challenge["server_first"].as_str().context("the server's first message")?;
        login::authorization(user, server_first).map(Identity::User)
    }

    pub(crate) fn add_users(&mut self, users: &[&str]) -> Result<()> {
        let upsertions = users.iter().map(|user| login::upsertion(user)).collect();
        let response =
            self.admin.ask(0, m::AlterUserScramCredentialsRequest { upsertions, deletions: Vec::new() })?;
        ensure!(response.results.iter().all(|result| result.error_code.is_none()), "{response:?}");
        let last = users.last().context("a user")?;
        wait::until("the new users", LIMIT, || Ok(self.client(last).ok().map(drop)))
    }

    /// Allows a user such rights as `READ topic:orders`.
    pub(crate) fn grant(&mut self, user: &str, rights: &[&str]) -> Result<()> {
        let acls = rights.iter().map(|right| Ok(Rule::parse(right)?.of(user)));
        self.create_acls(acls.collect::<Result<_>>()?)
    }

    /// Returns when the broker has them, which must all be new.
    pub(super) fn create_acls(&mut self, creations: Vec<AclCreation>) -> Result<()> {
        let count = self.count_acls()? + creations.len();
        let response = self.admin.ask(3, m::CreateAclsRequest { creations })?;
        let refused = response.results.iter().find(|result| !result.error_code.is_none());
        ensure!(refused.is_none(), "{refused:?}");
        wait::until("the new ACLs", LIMIT, || Ok((self.count_acls()? == count).then_some(())))
    }

    /// Deletes the ACLs of a user that are about one resource.
    pub(super) fn revoke(&mut self, user: &str, name: &str) -> Result<()> {
        let filter = m::delete_acls::DeleteAclsFilter {
            resource_type_filter: 1,
            resource_name_filter: Some(name.into()),
            pattern_type_filter: 1,
            principal_filter: Some(format!("User:{user}").into()),
            host_filter: None,
            operation: 1,
            permission_type: 1,
        };
        let response = self.admin.ask(3, m::DeleteAclsRequest { filters: vec![filter] })?;
        ensure!(!response.filter_results[0].matching_acls.is_empty(), "{response:?}");
        Ok(())
    }

    pub(super) fn count_acls(&mut self) -> Result<usize> {
        let all = m::DescribeAclsRequest {
            resource_type_filter: 1,
            resource_name_filter: None,
            pattern_type_filter: 1,
            principal_filter: None,
            host_filter: None,
            operation: 1,
            permission_type: 1,
        };
        let response = self.admin.ask(3, all)?;
        ensure!(response.error_code.is_none(), "{response:?}");
        Ok(response.resources.iter().map(|resource| resource.acls.len()).sum())
    }
}

/// The folder and the path of a file with the nodes' secret.
fn write_secret() -> Result<(TempDir, String)> {
    let dir = TempDir::new()?;
    let path = dir.path().join("node.secret");
    fs::write(&path, login::NODE_SECRET)?;
    Ok((dir, path.display().to_string()))
}
