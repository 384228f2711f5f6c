//! DescribeConfigs, AlterConfigs, IncrementalAlterConfigs.

use semel_broker_ops::{Admin, Cluster, Entry, Failure, within};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        alter_configs::{
            AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse, AlterableConfig,
        },
        describe_configs::{
            DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
            DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
        },
        incremental_alter_configs::{
            AlterConfigsResource as IncrementalResource, AlterConfigsResourceResponse as IncrementalResponse,
            IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
        },
        list_config_resources::{ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse},
    },
};
use semel_metadata::config::{ConfigDef, Source, client_metrics::SUBSCRIPTION_CONFIGS};
use semel_proto::{
    internal::v1 as internal,
    v1::{
        self,
        alter_configs_request::{Change, change::Operation},
    },
};

use crate::{
    call::Call,
    config_listing,
    errors::{error_fields, invalid},
};

/// Kafka's numbers of the resource types that have configurations here.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

/// Kafka's numbers of the sources that no [`Source`] names.
const LOGGER_SOURCE: i8 = 6;
const CLIENT_METRICS_SOURCE: i8 = 7;

fn resource_type(kafka: i8) -> Result<v1::ResourceType, Failure> {
    match kafka {
        TOPIC => Ok(v1::ResourceType::Topic),
        BROKER => Ok(v1::ResourceType::Broker),
        GROUP => Ok(v1::ResourceType::Group),
        BROKER_LOGGER => Err(invalid("loggers are changed by IncrementalAlterConfigs only")),
        other => Err(invalid(format!(
            "there is no resource type {other}: use 2 (topic), 4 (broker), 8 (broker logger), 16 (client metrics) or 32 (group)"
        ))),
    }
}

pub(crate) fn describe_configs(
    admin: &Admin,
    call: &Call,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    /// Any name has the defaults of a group or a subscription, so what exists does not bound these.
    const OTHER_THAN_TOPICS_MAX: usize = 2000;
    let mut others = 0;
    let results = request
        .resources
        .iter()
        .map(|resource| {
            let mut result = DescribeConfigsResult {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                ..Default::default()
            };
            others += usize::from(resource.resource_type != TOPIC);
            let entries = if resource.resource_type == TOPIC || others <= OTHER_THAN_TOPICS_MAX {
                entries(admin, call, request, resource)
            } else {
                Err(invalid("too many resources in one request"))
            };
            match entries {
                Err(failure) => {
                    result.error_code = crate::errors::code_for_name(failure.code, &resource.resource_name);
                    result.error_message = Some(KString::from(failure.message));
                }
                Ok(mut entries) => {
                    // Kafka takes a null or an empty list of keys for "all".
                    if let Some(keys) = resource.configuration_keys.as_deref().filter(|keys| !keys.is_empty())
                    {
                        entries.retain(|entry| keys.contains(&entry.name));
                    }
                    result.configs = entries;
                }
            }
            result
        })
        .collect();
    DescribeConfigsResponse { results, ..Default::default() }
}

fn entries(
    admin: &Admin,
    call: &Call,
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, Failure> {
    let (context, name) = (&call.context, &resource.resource_name);
    Ok(match resource.resource_type {
        BROKER_LOGGER => admin.log_levels(context, name)?.into_iter().map(describe_logger).collect(),
        CLIENT_METRICS => {
            let own = admin.client_metrics_entries(context, name)?;
            let entry = |def: &ConfigDef| {
                describe_subscription(def, own.get(def.name).map(|value| &**value), request)
            };
            SUBSCRIPTION_CONFIGS.iter().map(entry).collect()
        }
        kind => {
            let entries = admin.config_entries(context, resource_type(kind)?, name)?.into_iter();
            if kind == GROUP && name.is_empty() {
                return Err(invalid("specify a group"));
            }
            entries
                .map(|mut entry| {
                    match kind {
                        TOPIC => config_listing::adjust_topic(&mut entry.resolved),
                        GROUP => config_listing::adjust_group(&mut entry.resolved),
                        _ => {}
                    }
                    describe(entry, request.include_synonyms, request.include_documentation)
                })
                .collect()
        }
    })
}

fn describe_logger((name, level): (&'static str, &'static str)) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult {
        name: KString::from_static(name),
        value: Some(KString::from_static(level)),
        config_source: LOGGER_SOURCE,
        ..Default::default()
    }
}

fn describe_subscription(
    def: &ConfigDef,
    own: Option<&str>,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResourceResult {
    let name = KString::from_static(def.name);
    let synonym = own.filter(|_| request.include_synonyms).map(|value| DescribeConfigsSynonym {
        name: name.clone(),
        value: Some(value.into()),
        source: CLIENT_METRICS_SOURCE,
    });
    DescribeConfigsResourceResult {
        name,
        value: Some(own.unwrap_or(def.default).into()),
        config_source: own.map_or(Source::Default as i8, |_| CLIENT_METRICS_SOURCE),
        config_type: def.kind.kafka_type(),
        documentation: request.include_documentation.then(|| KString::from_static(def.doc)),
        synonyms: synonym.into_iter().collect(),
        ..Default::default()
    }
}

/// KIP-1142: everything that has a configuration, by type; no type is all of them.
pub(crate) fn list_config_resources(
    cluster: &Cluster,
    call: &Call,
    request: &ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    const ALL: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
    let types = match &*request.resource_types {
        // It was made for one type.
        _ if call.version == 0 => &[CLIENT_METRICS],
        [] => &ALL[..],
        types => types,
    };
    if types.iter().any(|kind| !ALL.contains(kind)) {
        return ListConfigResourcesResponse {
            error_code: ErrorCode::UnsupportedVersion,
            ..Default::default()
        };
    }
    let image = cluster.image(&call.context);
    let mut config_resources = Vec::new();
    for &resource_type in types {
        let mut add = |resource_name| config_resources.push(ConfigResource { resource_name, resource_type });
        match resource_type {
            TOPIC => image.topics().for_each(|topic| add(KString::from(topic.name.as_str()))),
            BROKER | BROKER_LOGGER => {
                image.alive_brokers().for_each(|broker| add(KString::from(broker.id.to_string())));
            }
            GROUP => image.configured_groups().for_each(|id| add(KString::from(id))),
            CLIENT_METRICS => {
                image.client_metrics_subscriptions().for_each(|(name, _)| add(KString::from(&**name)))
            }
            _ => {}
        }
    }
    ListConfigResourcesResponse { config_resources, ..Default::default() }
}

fn describe(entry: Entry, synonyms: bool, documentation: bool) -> DescribeConfigsResourceResult {
    let Entry { resolved, read_only, .. } = entry;
    DescribeConfigsResourceResult {
        name: KString::from_static(resolved.def.name),
        value: Some(KString::from(resolved.value)),
        read_only,
        config_source: resolved.source as i8,
        is_sensitive: false,
        config_type: resolved.def.kind.kafka_type(),
        documentation: documentation.then(|| KString::from_static(resolved.def.doc)),
        synonyms: if synonyms {
            resolved
                .synonyms
                .into_iter()
                .map(|synonym| DescribeConfigsSynonym {
                    name: KString::from_static(synonym.name),
                    value: Some(KString::from(synonym.value)),
                    source: synonym.source as i8,
                })
                .collect()
        } else {
            Vec::new()
        },
    }
}

/// One resource's changes, read from either request.
pub(crate) type Wanted = Result<internal::alter_configs_request::Resource, Failure>;

/// What became of one resource: type and name as asked, and the error if any.
pub(crate) struct Altered<K> {
    pub(crate) kind: K,
    pub(crate) name: KString,
    pub(crate) failure: Option<Failure>,
}

/// Carries what could be read to the controller; answers in the order of the request.
pub(crate) async fn alter<K>(
    admin: &Admin,
    call: &Call,
    wanted: Vec<(K, KString, Wanted)>,
    validate_only: bool,
) -> Vec<Altered<K>> {
    let resources: Vec<_> =
        wanted.iter().filter_map(|(_, _, resource)| resource.as_ref().ok()).cloned().collect();
    let mut results =
        admin.alter_configs(&call.context, resources, validate_only, within(30_000)).await.into_iter();
    wanted
        .into_iter()
        .map(|(kind, name, resource)| {
            let failure = resource.err().or_else(|| results.next()?.err());
            Altered { kind, name, failure }
        })
        .collect()
}

/// One resource of a request, with what was read of its changes.
fn wanted(
    kind: i8,
    name: KString,
    replace: bool,
    changes: Result<Vec<Change>, Failure>,
) -> (i8, KString, Wanted) {
    let resource = changes.and_then(|changes| {
        let client_metrics = kind == CLIENT_METRICS;
        let kind = if client_metrics { v1::ResourceType::Unspecified } else { resource_type(kind)? };
        Ok(internal::alter_configs_request::Resource {
            r#type: kind.into(),
            name: name.to_string(),
            changes,
            replace,
            client_metrics,
        })
    });
    (kind, name, resource)
}

fn change(name: &KString, operation: Operation, value: Option<&KString>) -> Result<Change, Failure> {
    if value.is_none() && operation != Operation::Delete {
        return Err(invalid(format!("null value for {name:?}")));
    }
    let value = value.map(KString::to_string).unwrap_or_default();
    Ok(Change { name: name.to_string(), operation: operation.into(), value })
}

pub(crate) async fn alter_configs(
    admin: &Admin,
    call: &Call,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let resources = request
        .resources
        .into_iter()
        .map(|resource| {
            let set = |config: &AlterableConfig| change(&config.name, Operation::Set, config.value.as_ref());
            let changes = resource.configs.iter().map(set).collect();
            wanted(resource.resource_type, resource.resource_name, true, changes)
        })
        .collect();
    let responses = alter(admin, call, resources, request.validate_only)
        .await
        .into_iter()
        .map(|altered| {
            let (error_code, error_message) = error_fields(altered.failure);
            AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type: altered.kind,
                resource_name: altered.name,
            }
        })
        .collect();
    AlterConfigsResponse { responses, ..Default::default() }
}

fn incremental_changes(resource: &IncrementalResource) -> Result<Vec<Change>, Failure> {
    let changes = resource.configs.iter().map(|config| {
        let operation = match config.config_operation {
            0 => Operation::Set,
            1 => Operation::Delete,
            2 => Operation::Append,
            3 => Operation::Subtract,
            other => return Err(invalid(format!("unknown config operation {other}"))),
        };
        change(&config.name, operation, config.value.as_ref())
    });
    changes.collect()
}

pub(crate) async fn incremental_alter_configs(
    admin: &Admin,
    call: &Call,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let IncrementalAlterConfigsRequest { resources, validate_only } = request;
    // Loggers are this broker's own; the rest is the controller's.
    let is_logger = |resource: &&IncrementalResource| resource.resource_type == BROKER_LOGGER;
    let are_loggers_repeated = resources.iter().filter(is_logger).count() > 1;
    let alter_loggers = |resource: &IncrementalResource| {
        if are_loggers_repeated {
            return Err(invalid("a request may contain only one broker logger resource"));
        }
        admin.alter_log_levels(
            &call.context,
            &resource.resource_name,
            &incremental_changes(resource)?,
            validate_only,
        )
    };
    let stored = resources.iter().filter(|resource| !is_logger(resource)).map(|resource| {
        wanted(resource.resource_type, resource.resource_name.clone(), false, incremental_changes(resource))
    });
    let stored = stored.collect();
    let mut altered = alter(admin, call, stored, validate_only).await.into_iter();
    let responses = resources.iter().map(|resource| {
        let failure = if is_logger(&resource) {
            alter_loggers(resource).err()
        } else {
            altered.next().and_then(|one| one.failure)
        };
        let (error_code, error_message) = error_fields(failure);
        IncrementalResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
        }
    });
    IncrementalAlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}
