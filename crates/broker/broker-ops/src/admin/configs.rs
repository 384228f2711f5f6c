//! The settings of topics, brokers and groups, and of users and quotas, which are kept as settings.

use std::time::Duration;

use futures::future::BoxFuture;
use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    Configs,
    acl::{CLUSTER, Operation as Right, Resource as Guarded},
    config::{
        Change, Effective, FileOwner, Resolved, Source,
        broker::{SEMEL_ACL_MODE, SEMEL_OPEN_LISTENERS, SEMEL_SCHEMA_REGISTRY_URL},
        resolve_broker, resolve_group, resolve_topic,
        topic::enables_schema_validation,
        validate_group,
    },
};
use semel_model::BrokerId;
use semel_node::controller_client::Repeat;
use semel_proto::{
    internal::v1::{AlterConfigsRequest, alter_configs_request::Resource},
    v1::{
        ResourceType,
        alter_configs_request::{self, change::Operation},
    },
};

use super::Admin;
use crate::{client_metrics::ClientMetrics, context::RequestContext};

/// One entry for a client.
pub struct Entry {
    /// Its definition, value and source.
    pub resolved: Resolved,
    /// Whether it can't be changed for this resource.
    pub read_only: bool,
    /// The node in whose file the value stands.
    pub file: Option<FileOwner>,
}

impl Entry {
    fn all(effective: &Effective) -> Vec<Self> {
        effective
            .iter()
            .map(|resolved| Self {
                read_only: matches!(resolved.def.change, Change::ReadOnly | Change::DefaultOnly),
                file: effective.file_of(resolved.def.name),
                resolved: resolved.clone(),
            })
            .collect()
    }
}

/// The resource whose ACLs guard these settings.
const fn guarded(kind: ResourceType, name: &str) -> Guarded<'_> {
    match kind {
        ResourceType::Topic => Guarded::topic(name),
        ResourceType::Group => Guarded::group(name),
        ResourceType::Broker | ResourceType::User | ResourceType::Quota | ResourceType::Unspecified => {
            CLUSTER
        }
    }
}

fn audit(context: &RequestContext, resource: &Resource) {
    let (action, shows_values) = match resource.r#type() {
        _ if resource.client_metrics => ("alter_client_metrics", true),
        ResourceType::Topic => ("alter_topic_configs", true),
        ResourceType::Group => ("alter_group_configs", true),
        ResourceType::Quota => ("alter_quota", true),
        // Credentials, and Kafka's settings for passwords.
        ResourceType::User => ("alter_user", false),
        ResourceType::Broker | ResourceType::Unspecified => ("alter_broker_configs", false),
    };
    let changes = resource.changes.iter().map(|change| {
        let is_shown = shows_values || change.name.starts_with("semel.") || change.name.starts_with("log.");
        match change.operation() {
            operation if is_shown && operation != Operation::Delete => {
                format!("{operation:?} {:?} {:?}", change.name, change.value)
            }
            operation => format!("{operation:?} {:?}", change.name),
        }
    });
    context.audit(action, format_args!("{:?}: {}", resource.name, changes.collect::<Vec<_>>().join(", ")));
}

impl Admin {
    /// The entries of a topic with these settings of its own and this replication factor, whether it exists or is about to.
    pub fn entries_with(&self, own: &Configs, factor: usize) -> Vec<Entry> {
        let image = self.membership.metadata.image();
        let settings = resolve_topic(&image, self.membership.id, self.membership.settings.statics(), own);
        Entry::all(&settings.at_factor(&image, factor))
    }

    /// The settings in force for a resource. Errors: UNKNOWN_TOPIC_OR_PARTITION, INVALID_REQUEST.
    pub fn config_entries(
        &self,
        context: &RequestContext,
        kind: ResourceType,
        name: &str,
    ) -> Result<Vec<Entry>, Failure> {
        self.access.of(context).require(Right::DescribeConfigs, guarded(kind, name))?;
        match kind {
            ResourceType::Topic => self.topic_config_entries(name),
            ResourceType::Broker => self.broker_config_entries(name),
            ResourceType::Group => Ok(Entry::all(&resolve_group(
                &self.membership.metadata.image(),
                self.membership.id,
                self.membership.settings.statics(),
                name,
            ))),
            ResourceType::User | ResourceType::Quota | ResourceType::Unspecified => Err(Failure::new(
                ErrorCode::InvalidRequest,
                "specify a resource type: topic, broker or group",
            )),
        }
    }

    /// The entries of a subscription to clients' metrics; none if it does not exist. Errors: INVALID_REQUEST.
    pub fn client_metrics_entries(&self, context: &RequestContext, name: &str) -> Result<Configs, Failure> {
        self.access.require_on_cluster(context, Right::DescribeConfigs)?;
        if name.is_empty() {
            return Err(Failure::new(ErrorCode::InvalidRequest, "specify a subscription to client metrics"));
        }
        Ok(self.membership.metadata.image().client_metrics(name).clone())
    }

    /// Changes settings; the results are in the order of the resources.
    pub async fn alter_configs(
        &self,
        context: &RequestContext,
        resources: Vec<Resource>,
        validate_only: bool,
        within: Duration,
    ) -> Vec<Result<(), Failure>> {
        self.alter_configs_boxed(context, resources, validate_only, within).await
    }

    fn alter_configs_boxed<'a>(
        &'a self,
        context: &'a RequestContext,
        mut resources: Vec<Resource>,
        validate_only: bool,
        within: Duration,
    ) -> BoxFuture<'a, Vec<Result<(), Failure>>> {
        Box::pin(async move {
            let rights = self.access.of(context);
            let is_mode_set =
                self.membership.metadata.image().cluster_configs().contains_key(SEMEL_ACL_MODE.name());
            let check = |one: &mut Resource| {
                let opens = one.changes.iter().any(|change| change.name == SEMEL_OPEN_LISTENERS.name());
                if opens || one.r#type() == ResourceType::User {
                    self.access.require_user_manager_without_acls(context)?;
                }
                match one.r#type() {
                    ResourceType::User => rights.require_always(Right::Alter, CLUSTER),
                    // Whoever turns enforcement off has every right.
                    ResourceType::Broker
                        if opens
                            || one.changes.iter().any(|change| change.name == SEMEL_ACL_MODE.name())
                            || (one.replace && is_mode_set) =>
                    {
                        rights
                            .require_always(Right::AlterConfigs, CLUSTER)
                            .and_then(|()| rights.require_always(Right::Alter, CLUSTER))
                    }
                    ResourceType::Broker => rights.require_always(Right::AlterConfigs, CLUSTER),
                    kind => rights.require(Right::AlterConfigs, guarded(kind, &one.name)),
                }?;
                self.check_changes(one.r#type(), &one.changes)?;
                super::queues::check_settings(&self.membership.metadata.image(), one)?;
                self.own_dead_letters(context, &rights, one)
            };
            let mut results: Vec<_> = resources.iter_mut().map(check).collect();
            let mut checked = results.iter();
            resources.retain(|_| checked.next().is_some_and(Result::is_ok));
            if resources.is_empty() {
                return results;
            }
            let request = AlterConfigsRequest { resources, validate_only };
            // Setting the same values again changes nothing, and APPEND doesn't add what is there.
            let response =
                self.forward(context, within, Repeat::Safe, &request, |mut client, request| async move {
                    client.alter_configs(request).await
                });
            let forwarded = results.iter_mut().filter(|result| result.is_ok());
            match response.await {
                Ok(response) => {
                    self.applied(response.metadata_index).await;
                    let done = request
                        .resources
                        .iter()
                        .zip(&response.results)
                        .filter(|(_, result)| result.error.is_none() && !validate_only);
                    for (resource, _) in done {
                        audit(context, resource);
                        self.warn_if_unserved(resource);
                    }
                    let mut answers = response.results.into_iter();
                    for result in forwarded {
                        *result = match answers.next() {
                            Some(answer) => answer.error.map_or(Ok(()), |error| Err(error.into())),
                            None => Err(Failure::new(
                                ErrorCode::UnknownServerError,
                                "the controller's response does not include this resource",
                            )),
                        };
                    }
                }
                Err(failure) => forwarded.for_each(|result| *result = Err(failure.clone())),
            }
            results
        })
    }

    /// It is not refused: other brokers may have a collector, and this one may get one.
    fn warn_if_unserved(&self, resource: &Resource) {
        if resource.client_metrics
            && !ClientMetrics::is_served()
            && !self.membership.metadata.image().client_metrics(&resource.name).is_empty()
        {
            tracing::warn!(
                subscription = ?resource.name,
                "this broker collects no client metrics, as it has no OpenTelemetry collector: set OTEL_EXPORTER_OTLP_ENDPOINT"
            );
        }
    }

    /// What the controllers can't check: the schema registry and the bounds of a group's settings are this broker's.
    fn check_changes(
        &self,
        kind: ResourceType,
        changes: &[alter_configs_request::Change],
    ) -> Result<(), Failure> {
        let mut set = changes.iter().filter(|change| change.operation() == Operation::Set);
        if kind == ResourceType::Topic {
            return set.try_for_each(|change| self.require_registry_for(&change.name, &change.value));
        }
        if kind != ResourceType::Group {
            return Ok(());
        }
        let own = &self.membership.settings.now().all;
        set.try_for_each(|change| validate_group(&change.name, &change.value, Some(own)))
            .map_err(|why| Failure::new(ErrorCode::InvalidConfig, why.to_string()))
    }

    /// Without a registry, a topic with schema validation would refuse every write.
    pub(super) fn require_registry_for(&self, name: &str, value: &str) -> Result<(), Failure> {
        if enables_schema_validation(name, value)
            && self.membership.settings.value(SEMEL_SCHEMA_REGISTRY_URL).is_empty()
        {
            let why = format!(
                "{name} needs a schema registry: set {} in every broker's file",
                SEMEL_SCHEMA_REGISTRY_URL.name()
            );
            return Err(Failure::new(ErrorCode::InvalidConfig, why));
        }
        Ok(())
    }

    fn topic_config_entries(&self, name: &str) -> Result<Vec<Entry>, Failure> {
        let image = self.membership.metadata.image();
        let topic = image.topic_by_name(name).ok_or_else(|| Failure::unknown_topic(name))?;
        Ok(self.entries_with(&topic.configs, topic.replication_factor()))
    }

    /// `name`: this broker's id, or empty for what was set for all brokers.
    fn broker_config_entries(&self, name: &str) -> Result<Vec<Entry>, Failure> {
        let image = self.membership.metadata.image();
        if name.is_empty() {
            // Kafka lists only what was set here, without the built-in defaults.
            let mut entries = Entry::all(&semel_metadata::config::resolve::resolve_cluster_default(&image));
            entries.retain(|entry| entry.resolved.source == Source::DynamicDefaultBroker);
            return Ok(entries);
        }
        let id = name.parse().map(BrokerId).map_err(|_| {
            Failure::new(ErrorCode::InvalidRequest, format!("broker id {name:?} is not a whole number"))
        })?;
        if id != self.membership.id {
            return Err(Failure::new(
                ErrorCode::InvalidRequest,
                format!(
                    "broker {id}'s configuration must be requested from broker {id}; this is broker {}",
                    self.membership.id
                ),
            ));
        }
        Ok(Entry::all(&resolve_broker(&image, self.membership.id, self.membership.settings.statics())))
    }
}
