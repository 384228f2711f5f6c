//! Topics, configurations and the cluster.

use futures::future::BoxFuture;
use semel_env::{Entropy as _, RealEntropy};
use semel_model::BrokerId;
use semel_proto::v1::{
    self, ErrorCode, admin_service_client::AdminServiceClient, alter_configs_request::change::Operation,
};
use semel_sasl::{Credential, Mechanism, Unacceptable};
use tonic::{Response, Status};

use crate::{
    Cluster, Error,
    channel::Channel,
    cluster::admin_client,
    error::{Failed, Safety, only},
};

/// The administrative calls. Cheap to clone.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
/// let admin = cluster.admin();
/// println!("{} topics", admin.list_topics().await?.len());
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Admin {
    pub(crate) cluster: Cluster,
}

/// What a configuration belongs to.
///
/// ```no_run
/// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::{BrokerId, Resource};
/// let settings = admin.describe_configs(&Resource::Broker(BrokerId(1))).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    /// A topic, by name.
    Topic(String),
    /// One broker.
    Broker(BrokerId),
    /// All brokers, where they have no entry of their own.
    ClusterDefault,
    /// A group, by id.
    Group(String),
    /// A user, by name: see [`ConfigChange::password`]. It can't be described.
    User(String),
}

/// One change of one entry; the other entries stay.
///
/// ```
/// # use semel_client::ConfigChange;
/// let compact_too = ConfigChange::Append("cleanup.policy".into(), "compact".into());
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// `name` = `value`.
    Set(String, String),
    /// `name` goes back to its default.
    Delete(String),
    /// Adds `value` to the list `name`.
    Append(String, String),
    /// Takes `value` out of the list `name`.
    Subtract(String, String),
}

impl Admin {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self { cluster }
    }

    pub(crate) fn address_of(&self, broker: BrokerId, doing: &str) -> Result<String, Error> {
        let Some(view) = self.cluster.brokers().into_iter().find(|one| one.id == broker) else {
            let error =
                v1::Error::new(ErrorCode::BrokerIdNotRegistered, format!("there is no broker {broker}"));
            return Err(Failed::answered(&self.cluster.any(), error).into_error(doing, 1, false));
        };
        Ok(view.address)
    }

    /// A call that every broker can answer, repeated as far as `safety` allows.
    async fn ask_any<T, Call: Future<Output = Result<Response<T>, Status>>>(
        &self,
        doing: &str,
        safety: Safety,
        call: impl Fn(AdminServiceClient<Channel>) -> Call,
    ) -> Result<T, Error> {
        self.call_any(doing, safety, |channel| call(admin_client(channel))).await
    }

    /// The same for any service of a broker.
    pub(crate) async fn call_any<T, Call: Future<Output = Result<Response<T>, Status>>>(
        &self,
        doing: &str,
        safety: Safety,
        call: impl Fn(Channel) -> Call,
    ) -> Result<T, Error> {
        let (cluster, call) = (&self.cluster, &call);
        cluster
            .retry(doing, safety, || async move {
                let address = cluster.any();
                let channel = cluster.channel(&address)?;
                cluster.settle(&address, call(channel)).await
            })
            .await
    }

    /// Creates a topic, or only checks whether that would work.
    ///
    /// Errors: as Kafka's `CreateTopics`; an answer that got lost is not asked for again, because the second answer
    /// would be `TOPIC_ALREADY_EXISTS`: see [`Error::is_uncertain`].
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::v1;
    /// let orders = v1::NewTopic { name: "orders".into(), partitions: 6, ..Default::default() };
    /// admin.create_topic(orders, false).await?;
    /// # Ok(()) }
    /// ```
    pub async fn create_topic(
        &self,
        topic: v1::NewTopic,
        validate_only: bool,
    ) -> Result<v1::create_topics_response::Result, Error> {
        self.create_topic_boxed(topic, validate_only).await
    }

    fn create_topic_boxed(
        &self,
        topic: v1::NewTopic,
        validate_only: bool,
    ) -> BoxFuture<'_, Result<v1::create_topics_response::Result, Error>> {
        Box::pin(async move {
            let name = topic.name.clone();
            let request = v1::CreateTopicsRequest { topics: vec![topic], validate_only };
            let (cluster, request) = (&self.cluster, &request);
            let safety = if validate_only { Safety::Read } else { Safety::Once };
            let result = cluster
                .retry(&format!("create topic {name}"), safety, || async move {
                    let address = cluster.any();
                    let mut client = cluster.admin_client(&address)?;
                    let response = cluster.settle(&address, client.create_topics(request.clone())).await?;
                    let result = only(&address, response.results)?;
                    Failed::check(&address, result.error.as_ref())?;
                    Ok(result)
                })
                .await;
            self.cluster.forget_topic(&name);
            result
        })
    }

    /// Deletes a topic with all its records. Errors: as Kafka's `DeleteTopics`, and see [`Error::is_uncertain`].
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// admin.delete_topic("orders").await?;
    /// # Ok(()) }
    /// ```
    pub async fn delete_topic(&self, name: &str) -> Result<(), Error> {
        self.delete_topic_boxed(name).await
    }

    fn delete_topic_boxed<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let cluster = &self.cluster;
            let result = cluster
                .retry(&format!("delete topic {name}"), Safety::Once, || async move {
                    let address = cluster.any();
                    let mut client = cluster.admin_client(&address)?;
                    let request = v1::DeleteTopicsRequest { names: vec![name.to_owned()] };
                    let response = cluster.settle(&address, client.delete_topics(request)).await?;
                    Failed::check(&address, only(&address, response.results)?.error.as_ref())
                })
                .await;
            self.cluster.forget_topic(name);
            result
        })
    }

    /// The deleted topics that can still be restored, the last one to be deleted first.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let orders = admin.list_deleted_topics().await?.into_iter().find(|topic| topic.name == "orders");
    /// # Ok(()) }
    /// ```
    pub async fn list_deleted_topics(&self) -> Result<Vec<v1::list_deleted_topics_response::Topic>, Error> {
        self.ask_any("list the deleted topics", Safety::Read, |mut client| async move {
            client.list_deleted_topics(v1::ListDeletedTopicsRequest {}).await
        })
        .await
        .map(|response| response.topics)
    }

    /// Brings a deleted topic back. A transaction that ended while it was deleted hangs in it: see [`Cluster::abort_hanging`].
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin, topic_id: String) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::v1;
    /// admin.restore_topic("orders", v1::RestoreTopicRequest { topic_id, ..Default::default() }).await?;
    /// # Ok(()) }
    /// ```
    pub async fn restore_topic(&self, name: &str, request: v1::RestoreTopicRequest) -> Result<(), Error> {
        let request = &request;
        let result = self
            .ask_any(&format!("restore topic {name}"), Safety::Once, |mut client| async move {
                client.restore_topic(request.clone()).await
            })
            .await;
        self.cluster.forget_topic(name);
        result.map(|_| ())
    }

    /// Removes a deleted topic for good, which frees its disk space.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// for topic in admin.list_deleted_topics().await? {
    ///     admin.purge_topic(&topic.topic_id).await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn purge_topic(&self, topic_id: &str) -> Result<(), Error> {
        self.ask_any(&format!("purge the topic with id {topic_id}"), Safety::Once, |mut client| async move {
            client.purge_topic(v1::PurgeTopicRequest { topic_id: topic_id.to_owned() }).await
        })
        .await
        .map(|_| ())
    }

    /// Raises a topic's number of partitions to `request.count`.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::v1;
    /// admin.create_partitions(v1::CreatePartitionsRequest { topic: "orders".into(), count: 12, ..Default::default() }).await?;
    /// # Ok(()) }
    /// ```
    pub async fn create_partitions(&self, request: v1::CreatePartitionsRequest) -> Result<(), Error> {
        let request = &request;
        let safety = if request.validate_only { Safety::Read } else { Safety::Once };
        let result = self
            .ask_any(&format!("add partitions to topic {}", request.topic), safety, |mut client| async move {
                client.create_partitions(request.clone()).await
            })
            .await;
        self.cluster.forget_topic(&request.topic);
        result.map(|_| ())
    }

    /// All topics, in the order of their names.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let users_topics = admin.list_topics().await?.into_iter().filter(|topic| !topic.internal);
    /// # Ok(()) }
    /// ```
    pub async fn list_topics(&self) -> Result<Vec<v1::Topic>, Error> {
        let mut topics = self
            .ask_any("list topics", Safety::Read, |mut client| async move {
                let request = v1::DescribeTopicsRequest::default();
                client.describe_topics(request).await
            })
            .await?
            .topics;
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// These topics, in this order; one that isn't there has an error instead of partitions.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let topics = admin.describe_topics(vec!["orders".into(), "invoices".into()]).await?;
    /// let all_there = topics.iter().all(|topic| topic.error.is_none());
    /// # Ok(()) }
    /// ```
    pub async fn describe_topics(&self, names: Vec<String>) -> Result<Vec<v1::Topic>, Error> {
        self.describe_topics_boxed(names).await
    }

    fn describe_topics_boxed(&self, names: Vec<String>) -> BoxFuture<'_, Result<Vec<v1::Topic>, Error>> {
        Box::pin(async move {
            if names.is_empty() {
                return Ok(Vec::new());
            }
            let request = &v1::DescribeTopicsRequest { names };
            self.ask_any("describe topics", Safety::Read, |mut client| async move {
                client.describe_topics(request.clone()).await
            })
            .await
            .map(|response| response.topics)
        })
    }

    /// One topic. Errors: [`ErrorCode::UnknownTopicOrPartition`].
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let orders = admin.describe_topic("orders").await?;
    /// let in_sync = orders.partitions.iter().all(|one| one.isr.len() == one.replicas.len());
    /// # Ok(()) }
    /// ```
    pub async fn describe_topic(&self, name: &str) -> Result<v1::Topic, Error> {
        let cluster = &self.cluster;
        let attempt = || async move { cluster.topic_at(&cluster.any(), name).await };
        cluster.retry(&format!("describe topic {name}"), Safety::Read, attempt).await
    }

    /// All entries of a resource, with where each value comes from, in the order of their names.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::Resource;
    /// for entry in admin.describe_configs(&Resource::Topic("orders".into())).await? {
    ///     println!("{}={}", entry.name, entry.value);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn describe_configs(
        &self,
        resource: &Resource,
    ) -> Result<Vec<v1::describe_configs_response::Entry>, Error> {
        self.describe_configs_boxed(resource).await
    }

    fn describe_configs_boxed<'a>(
        &'a self,
        resource: &'a Resource,
    ) -> BoxFuture<'a, Result<Vec<v1::describe_configs_response::Entry>, Error>> {
        Box::pin(async move {
            let (cluster, doing) = (&self.cluster, format!("describe the configuration of {resource}"));
            // Only a broker itself knows all of its file.
            let own = match resource {
                Resource::Broker(id) => Some(self.address_of(*id, &doing)?),
                _ => None,
            };
            let own = &own;
            let mut entries = cluster
                .retry(&doing, Safety::Read, || async move {
                    let address = own.clone().unwrap_or_else(|| cluster.any());
                    let request =
                        v1::DescribeConfigsRequest { r#type: resource.kind().into(), name: resource.name() };
                    Ok(cluster
                        .settle(&address, cluster.admin_client(&address)?.describe_configs(request))
                        .await?
                        .entries)
                })
                .await?;
            entries.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(entries)
        })
    }

    /// Changes entries of a resource, all or none.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::{ConfigChange, Resource};
    /// let one_day = ConfigChange::Set("retention.ms".into(), "86400000".into());
    /// admin.alter_configs(&Resource::Topic("orders".into()), &[one_day], false).await?;
    /// # Ok(()) }
    /// ```
    pub async fn alter_configs(
        &self,
        resource: &Resource,
        changes: &[ConfigChange],
        validate_only: bool,
    ) -> Result<(), Error> {
        self.alter_configs_boxed(resource, changes, validate_only).await
    }

    fn alter_configs_boxed<'a>(
        &'a self,
        resource: &'a Resource,
        changes: &'a [ConfigChange],
        validate_only: bool,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let request = v1::AlterConfigsRequest {
                r#type: resource.kind().into(),
                name: resource.name(),
                changes: changes.iter().map(ConfigChange::to_proto).collect(),
                validate_only,
            };
            let request = &request;
            // To set, delete, append or subtract a value twice leaves what once leaves.
            self.ask_any(
                &format!("change the configuration of {resource}"),
                Safety::Repeatable,
                |mut client| async move { client.alter_configs(request.clone()).await },
            )
            .await
            .map(|_| ())
        })
    }

    /// Who may connect as a Kafka client where brokers ask for SASL, by name.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let is_known = admin.describe_users().await?.iter().any(|user| user.name == "billing");
    /// # Ok(()) }
    /// ```
    pub async fn describe_users(&self) -> Result<Vec<v1::describe_users_response::User>, Error> {
        self.ask_any("list the users", Safety::Read, |mut client| async move {
            client.describe_users(v1::DescribeUsersRequest {}).await
        })
        .await
        .map(|response| response.users)
    }

    /// Changes the rates of a quota. `entity` is `users/NAME`, `clients/NAME` or `users/NAME/clients/NAME`.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::ConfigChange;
    /// admin.alter_quota("users/billing", &[ConfigChange::Set("producer_byte_rate".into(), "1000000".into())]).await?;
    /// # Ok(()) }
    /// ```
    pub async fn alter_quota(&self, entity: &str, changes: &[ConfigChange]) -> Result<(), Error> {
        let request = &v1::AlterConfigsRequest {
            r#type: v1::ResourceType::Quota.into(),
            name: entity.to_owned(),
            changes: changes.iter().map(ConfigChange::to_proto).collect(),
            validate_only: false,
        };
        self.ask_any(&format!("change the quota of {entity}"), Safety::Repeatable, |mut client| async move {
            client.alter_configs(request.clone()).await
        })
        .await
        .map(|_| ())
    }

    /// Every quota of Kafka clients.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let is_limited = admin.describe_quotas().await?.iter().any(|quota| quota.entity == "users/billing");
    /// # Ok(()) }
    /// ```
    pub async fn describe_quotas(&self) -> Result<Vec<v1::describe_quotas_response::Quota>, Error> {
        self.ask_any("list the quotas", Safety::Read, |mut client| async move {
            client.describe_quotas(v1::DescribeQuotasRequest {}).await
        })
        .await
        .map(|response| response.quotas)
    }

    /// Brokers, controllers and totals.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let serving = admin.describe_cluster().await?.brokers.iter().filter(|broker| !broker.fenced).count();
    /// # Ok(()) }
    /// ```
    pub async fn describe_cluster(&self) -> Result<v1::DescribeClusterResponse, Error> {
        self.describe_cluster_boxed().await
    }

    fn describe_cluster_boxed(&self) -> BoxFuture<'_, Result<v1::DescribeClusterResponse, Error>> {
        Box::pin(async move {
            let cluster = &self.cluster;
            cluster
                .retry("describe the cluster", Safety::Read, || async move {
                    cluster.describe_at(&cluster.any()).await
                })
                .await
        })
    }

    /// The log directories of one broker. Errors: [`ErrorCode::BrokerIdNotRegistered`] if there is no such broker.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::BrokerId;
    /// let free: i64 = admin.describe_log_dirs(BrokerId(1)).await?.iter().map(|directory| directory.usable_bytes).sum();
    /// # Ok(()) }
    /// ```
    pub async fn describe_log_dirs(
        &self,
        broker: BrokerId,
    ) -> Result<Vec<v1::describe_log_dirs_response::Directory>, Error> {
        let cluster = &self.cluster;
        let doing = format!("describe the log directories of broker {broker}");
        let address = &self.address_of(broker, &doing)?;
        cluster
            .retry(&doing, Safety::Read, || async move {
                let mut client = cluster.admin_client(address)?;
                let request = v1::DescribeLogDirsRequest::default();
                Ok(cluster.settle(address, client.describe_log_dirs(request)).await?.directories)
            })
            .await
    }
}

/// Leaders, replicas, brokers and controllers.
impl Admin {
    /// Moves leaderships of these topics, of all if none is named: back to the preferred replicas or, `unclean`, to the
    /// most complete one that lives where none leads, which may lose records: see [`describe_recoveries`](Self::describe_recoveries).
    ///
    /// The result of each partition whose leader was not the right one already, or that was asked for by its topic's name;
    /// errors in it are Kafka's of `ElectLeaders`.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::v1;
    /// let orders = v1::elect_leaders_request::Topic { name: "orders".into(), partitions: vec![0, 1] };
    /// let results = admin.elect_leaders(vec![orders], false).await?;
    /// # Ok(()) }
    /// ```
    pub async fn elect_leaders(
        &self,
        topics: Vec<v1::elect_leaders_request::Topic>,
        unclean: bool,
    ) -> Result<Vec<v1::elect_leaders_response::Result>, Error> {
        let request = &v1::ElectLeadersRequest { topics, unclean };
        self.ask_any("elect leaders", Safety::Repeatable, |mut client| async move {
            client.elect_leaders(request.clone()).await
        })
        .await
        .map(|response| response.results)
    }

    /// Begins, changes or cancels moves of partitions to other brokers. [`describe_topic`](Self::describe_topic) says how
    /// far each is.
    ///
    /// The result of each partition; errors in it are Kafka's of `AlterPartitionReassignments`.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::v1;
    /// let to = v1::alter_partition_reassignments_request::Partition { topic: "orders".into(), partition: 0, replicas: vec![2, 3, 4] };
    /// let request = v1::AlterPartitionReassignmentsRequest { partitions: vec![to], keep_replication_factor: true };
    /// let results = admin.reassign(request).await?;
    /// # Ok(()) }
    /// ```
    pub async fn reassign(
        &self,
        request: v1::AlterPartitionReassignmentsRequest,
    ) -> Result<Vec<v1::alter_partition_reassignments_response::Result>, Error> {
        let request = &request;
        // Where a partition goes already it may be sent again; a second cancellation fails.
        let cancels = request.partitions.iter().any(|one| one.replicas.is_empty());
        let safety = if cancels { Safety::Once } else { Safety::Repeatable };
        self.ask_any("reassign partitions", safety, |mut client| async move {
            client.alter_partition_reassignments(request.clone()).await
        })
        .await
        .map(|response| response.results)
    }

    /// Removes a broker that was stopped for good. Errors: [`ErrorCode::BrokerIdNotRegistered`].
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::BrokerId;
    /// admin.unregister_broker(BrokerId(4)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn unregister_broker(&self, broker: BrokerId) -> Result<(), Error> {
        self.ask_any(&format!("unregister broker {broker}"), Safety::Once, |mut client| async move {
            let request = v1::UnregisterBrokerRequest { broker_id: broker.get() };
            client.unregister_broker(request).await
        })
        .await
        .map(|_| ())
    }

    /// Which versions of its features the cluster uses, and which it could.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let can_be_raised = admin.describe_features().await?.into_iter().filter(|one| one.level < one.max_supported);
    /// # Ok(()) }
    /// ```
    pub async fn describe_features(&self) -> Result<Vec<v1::describe_features_response::Feature>, Error> {
        self.ask_any("describe the features", Safety::Read, |mut client| async move {
            let request = v1::DescribeFeaturesRequest {};
            client.describe_features(request).await
        })
        .await
        .map(|response| response.features)
    }

    /// Changes the versions in use, all or none. Errors: as Kafka's `UpdateFeatures`.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::v1;
    /// let level = v1::update_features_request::Feature { name: "transaction.version".into(), level: 2, allow_downgrade: false };
    /// admin.update_features(v1::UpdateFeaturesRequest { features: vec![level], validate_only: false }).await?;
    /// # Ok(()) }
    /// ```
    pub async fn update_features(&self, request: v1::UpdateFeaturesRequest) -> Result<(), Error> {
        let request = &request;
        self.ask_any("update the features", Safety::Repeatable, |mut client| async move {
            client.update_features(request.clone()).await
        })
        .await
        .map(|_| ())
    }

    /// Adds a controller that runs to the voters, or removes one; returns when the change is in force.
    ///
    /// Errors: [`ErrorCode::DuplicateVoter`], [`ErrorCode::VoterNotFound`].
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::v1;
    /// admin.change_voters(v1::change_voters_request::Change::Remove(4)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn change_voters(&self, change: v1::change_voters_request::Change) -> Result<(), Error> {
        let request = &v1::ChangeVotersRequest { change: Some(change) };
        self.ask_any("change the voters", Safety::Once, |mut client| async move {
            client.change_voters(request.clone()).await
        })
        .await
        .map(|_| ())
    }
}

impl Resource {
    fn kind(&self) -> v1::ResourceType {
        match self {
            Self::Topic(_) => v1::ResourceType::Topic,
            Self::Broker(_) | Self::ClusterDefault => v1::ResourceType::Broker,
            Self::Group(_) => v1::ResourceType::Group,
            Self::User(_) => v1::ResourceType::User,
        }
    }

    fn name(&self) -> String {
        match self {
            Self::Topic(name) | Self::Group(name) | Self::User(name) => name.clone(),
            Self::Broker(id) => id.to_string(),
            Self::ClusterDefault => String::new(),
        }
    }
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Group(id) => write!(f, "group {id}"),
            Self::User(name) => write!(f, "user {name}"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::ClusterDefault => f.write_str("all brokers"),
        }
    }
}

impl ConfigChange {
    /// What gives a user this password, for every mechanism of SCRAM. It is salted and hashed here, which takes milliseconds, and
    /// never leaves this process. Errors: it is empty.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::{ConfigChange, Resource};
    /// admin.alter_configs(&Resource::User("billing".into()), &ConfigChange::password(b"pencil")?, false).await?;
    /// # Ok(()) }
    /// ```
    pub fn password(password: &[u8]) -> Result<Vec<Self>, Unacceptable> {
        let set = |mechanism: Mechanism| {
            let credential = Credential::of_password(mechanism, password, RealEntropy.uuid().as_bytes())?;
            Ok(Self::Set(mechanism.name().to_owned(), credential.stored()))
        };
        Mechanism::ALL.into_iter().map(set).collect()
    }

    fn to_proto(&self) -> v1::alter_configs_request::Change {
        let (operation, name, value) = match self {
            Self::Set(name, value) => (Operation::Set, name, value.clone()),
            Self::Delete(name) => (Operation::Delete, name, String::new()),
            Self::Append(name, value) => (Operation::Append, name, value.clone()),
            Self::Subtract(name, value) => (Operation::Subtract, name, value.clone()),
        };
        v1::alter_configs_request::Change { name: name.clone(), operation: operation.into(), value }
    }
}
