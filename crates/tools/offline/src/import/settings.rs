//! Settings, users and quotas: Kafka's where Semel has them, and what keeps records where nothing is known.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result};
use semel_metadata::{
    ClusterImage, ConfigResource, Configs, Record,
    config::{
        Source, StaticConfigs, Support, TOPIC_CONFIGS,
        broker::ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE,
        broker_setting, client_metrics, dead_letters,
        quota::{self, Address, Entity, Who},
        resolve_broker, resolve_topic, validate_broker, validate_group, validate_topic,
    },
};
use semel_model::{BrokerId, TopicName};
use semel_sasl::{Credential, Mechanism};

use crate::import::{
    kraft::{Metadata, QuotaEntity, TOPIC},
    old_settings,
    plan::{Plan, some_of},
};

/// Kafka's numbers of the other kinds of resources.
const BROKER: i8 = 4;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

/// What stands in every broker's file, and means nothing to the next one.
const OF_THE_NODE: [&str; 6] =
    ["advertised.listeners", "broker.id", "listeners", "log.dir", "log.dirs", "node.id"];

fn set(plan: &mut Plan, resource: ConfigResource, key: &str, value: &str) {
    plan.push(&Record::ConfigChange { resource, key: key.into(), value: Some(value.into()) });
}

/// What was set while Kafka ran.
pub(crate) fn carry_over(metadata: &Metadata, plan: &mut Plan) {
    let configs = converted(metadata, plan);
    // By the setting's name. Values are not told: some are passwords.
    let mut refused: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for ((kind, whose), entries) in &configs {
        let is_refused = |(key, value): (&String, &String)| resource(*kind, whose, key, value).is_none();
        // Without its `match` a subscription would be for every client.
        if *kind == CLIENT_METRICS && entries.iter().any(is_refused) {
            refused.entry("a client metrics subscription").or_default().push(whose.clone());
            continue;
        }
        for (key, value) in entries {
            match resource(*kind, whose, key, value) {
                Some(resource) => set(plan, resource, key, value),
                None => refused.entry(key).or_default().push(resource_name(*kind, whose)),
            }
        }
    }
    for ((whose, key), value) in &metadata.quotas {
        let value = if key.ends_with("_byte_rate") { format!("{value:.0}") } else { value.to_string() };
        let resource = match &whose[..] {
            [(kind, ip)] if kind == "ip" => {
                Address::parse(&format!("ips/{}", ip.as_deref().unwrap_or("<default>")))
                    .filter(|_| Address::validate(key, &value).is_ok())
                    .map(ConfigResource::AddressQuota)
            }
            _ => entity(whose).filter(|_| quota::validate(key, &value).is_ok()).map(ConfigResource::Quota),
        };
        match resource {
            Some(resource) => set(plan, resource, key, &value),
            None => {
                let name = |(kind, name): &(String, Option<String>)| {
                    format!("{kind} {}", name.as_deref().unwrap_or("<default>"))
                };
                refused
                    .entry(key)
                    .or_default()
                    .push(whose.iter().map(name).collect::<Vec<_>>().join(" with "));
            }
        }
    }
    for ((user, number), kept) in &metadata.credentials {
        let mechanism = Mechanism::ALL.into_iter().find(|mechanism| *mechanism as i8 == *number);
        let keys = [&kept.salt[..], &kept.stored_key, &kept.server_key];
        match mechanism
            .and_then(|mechanism| Credential::of_keys(mechanism, keys, kept.iterations.unsigned_abs()).ok())
        {
            Some(credential) => {
                set(
                    plan,
                    ConfigResource::User(user.as_str().into()),
                    credential.mechanism().name(),
                    &credential.stored(),
                );
            }
            None => plan.losses.push(format!(
                "the password of user {user} is stored in a format that Semel does not support"
            )),
        }
    }
    for (key, whose) in refused {
        let whose = some_of(whose).unwrap_or_default();
        if key == "remote.storage.enable" {
            plan.losses
                .push(format!("records that exist only in tiered storage are not imported for: {whose}"));
        } else if matches!(
            key.trim_start_matches("log."),
            "cleanup.policy" | "retention.ms" | "retention.bytes"
        ) {
            plan.losses.push(format!(
                "Semel does not accept {key} as it was set in Kafka, and the default may delete records of: {whose}"
            ));
        } else {
            plan.notes.push(format!(
                "Semel does not accept {key} as it was set in Kafka, so it is skipped for: {whose}"
            ));
        }
    }
}

/// Kafka's dynamic settings after [`old_settings::convert`].
fn converted(metadata: &Metadata, plan: &mut Plan) -> BTreeMap<(i8, String), BTreeMap<String, String>> {
    let (mut configs, mut changes) = (metadata.configs.clone(), BTreeMap::<_, Vec<_>>::new());
    for ((kind, whose), entries) in &mut configs {
        for change in old_settings::convert(entries, plan.may_be_kafka_3) {
            changes.entry(change).or_default().push(resource_name(*kind, whose));
        }
    }
    plan.notes.extend(
        changes.into_iter().filter_map(|(change, whose)| Some(format!("{change} for: {}", some_of(whose)?))),
    );
    configs
}

fn resource_name(kind: i8, name: &str) -> String {
    match kind {
        BROKER if name.is_empty() => "all brokers".to_owned(),
        BROKER => format!("broker {name}"),
        _ => name.to_owned(),
    }
}

/// Whose an entry becomes, if Semel takes it.
fn resource(kind: i8, whose: &str, key: &str, value: &str) -> Option<ConfigResource> {
    match kind {
        // Semel cannot read what Kafka has tiered, and would tier to a store of its own.
        TOPIC if key == "remote.storage.enable" && !value.trim().eq_ignore_ascii_case("false") => None,
        TOPIC => validate_topic(key, value).ok().and(TopicName::new(whose).ok().map(ConfigResource::Topic)),
        BROKER if whose.is_empty() => {
            validate_broker(key, value, true).ok().map(|()| ConfigResource::Cluster)
        }
        BROKER => validate_broker(key, value, false)
            .ok()
            .and(whose.parse().ok().map(|id| ConfigResource::Broker(BrokerId(id)))),
        CLIENT_METRICS => {
            client_metrics::canonical(key, value).ok().map(|_| ConfigResource::ClientMetrics(whose.into()))
        }
        GROUP => validate_group(key, value, None).ok().map(|()| ConfigResource::Group(whose.into())),
        _ => None,
    }
}

/// Names the groups whose dead letters Kafka dropped, for which their records would wait here.
pub(crate) fn check_dead_letters(plan: &mut Plan) {
    let (image, statics) = (plan.image(), StaticConfigs::new());
    let broker = resolve_broker(&image, BrokerId::NONE, &statics);
    let takes_letters = |name: &str| match image.topic_by_name(name) {
        Some(topic) => {
            dead_letters::check_topic(&resolve_topic(&image, BrokerId::NONE, &statics, &topic.configs))
                .is_ok()
        }
        None => broker.value(ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE),
    };
    let is_unfit = |name| dead_letters::check_name(name, Some(&broker)).is_err() || !takes_letters(name);
    let groups =
        image.configured_groups().filter(|group| dead_letters::topic_of(&image, group).is_some_and(is_unfit));
    if let Some(groups) = some_of(groups) {
        plan.notes.push(format!(
            "the dead-letter topics of these groups do not accept dead-letter records, so failed records wait until that is fixed: {groups}"
        ));
    }
}

fn entity(parts: &QuotaEntity) -> Option<Entity> {
    let mut entity = Entity { user: Who::All, client: Who::All };
    for (kind, name) in parts {
        let who = name.as_deref().map_or(Who::Default, |name| Who::Named(name.into()));
        match kind.as_str() {
            "user" => entity.user = who,
            "client-id" => entity.client = who,
            _ => return None,
        }
    }
    Some(entity)
}

/// Keeps Semel's default from deleting records of topics whose retention is not known.
pub(crate) fn keep_records(is_kafkas: bool, plan: &mut Plan) {
    let (image, mut kept) = (plan.image(), Vec::new());
    for topic in image.topics() {
        let settings = resolve_topic(&image, BrokerId::NONE, &StaticConfigs::new(), &topic.configs);
        let is_unknown =
            settings.get("retention.ms").is_some_and(|setting| setting.source == Source::Default);
        if is_unknown && settings.list("cleanup.policy").any(|policy| policy == "delete") {
            set(plan, ConfigResource::Topic(topic.name.clone()), "retention.ms", "-1");
            // Else the defaults in the brokers' files would apply, which these topics may have overridden.
            for (key, value) in
                [("retention.bytes", "-1"), ("cleanup.policy", "delete")].into_iter().filter(|_| !is_kafkas)
            {
                set(plan, ConfigResource::Topic(topic.name.clone()), key, value);
            }
            kept.push(topic.name.as_str());
        }
    }
    if let Some(topics) = some_of(kept) {
        let why = if is_kafkas { " without --kafka-config" } else { "" };
        plan.notes.push(format!(
            "the retention of these topics is not known{why}, so they get retention.ms=-1: {topics}"
        ));
    }
}

/// Makes what a broker's file says of topics the cluster's defaults, where none was set while Kafka ran.
///
/// Errors: the file cannot be read, or has a value that is not valid.
pub(crate) fn take_defaults(path: &Path, plan: &mut Plan) -> Result<()> {
    let bytes = fs::File::open(path)
        .and_then(|file| semel_model::input::read_bytes(file, 16 << 20))
        .with_context(|| format!("cannot read {}", path.display()))?;
    let entries =
        semel_model::input::properties(&bytes).with_context(|| format!("cannot read {}", path.display()))?;
    let mut file: StaticConfigs = entries.into_iter().map(|entry| (entry.name, entry.value)).collect();
    anyhow::ensure!(
        file.contains_key("process.roles") || !file.contains_key("zookeeper.connect"),
        "{} configures a broker in ZooKeeper mode: use the file that the broker ran with after its migration to KRaft",
        path.display()
    );
    anyhow::ensure!(
        file.contains_key("process.roles"),
        "{} is not a Kafka server.properties file: it has no process.roles",
        path.display()
    );
    for change in old_settings::convert(&mut file, plan.may_be_kafka_3) {
        plan.notes.push(format!("{change} for: {}", path.display()));
    }
    let of_topics = |name: &str| {
        TOPIC_CONFIGS.iter().flat_map(|def| def.broker_defaults).any(|(known, _)| *known == name)
    };
    let invalid = || format!("in {}", path.display());
    for (name, value) in file.iter().filter(|(name, _)| of_topics(name)) {
        broker_setting(name)
            .map_or(Ok(()), |setting| setting.canonical(value).map(drop))
            .with_context(invalid)?;
    }
    let in_file = resolve_topic(&ClusterImage::new(), BrokerId::NONE, &file, &Configs::new());
    for setting in in_file.iter().filter(|setting| setting.source == Source::StaticBroker) {
        let Some((name, _)) = setting.def.broker_defaults.first() else { continue };
        setting.def.validate(&setting.value).with_context(invalid)?;
        if !plan.image().cluster_configs().contains_key(*name) {
            set(plan, ConfigResource::Cluster, name, &setting.value);
        }
    }
    if file.get("authorizer.class.name").is_some_and(|name| !name.is_empty()) {
        plan.notes.push("Kafka had an authorizer: until Semel's nodes have authorizer.class.name too, every user can do everything".to_owned());
    }
    let names =
        file.keys().map(String::as_str).filter(|name| !of_topics(name) && !OF_THE_NODE.contains(name));
    let (known, unknown): (Vec<&str>, Vec<&str>) =
        names.partition(|name| broker_setting(name).is_some_and(|setting| setting.support == Support::Acts));
    for (names, fate) in [
        (known, "must be set in the configuration files of Semel's nodes"),
        (unknown, "have no effect in Semel, and are skipped"),
    ] {
        if !names.is_empty() {
            plan.notes.push(format!("these settings of {} {fate}: {}", path.display(), names.join(", ")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaults(text: &str) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, text).unwrap();
        let mut plan = Plan { image: Some(ClusterImage::new()), ..Plan::default() };
        set(&mut plan, ConfigResource::Cluster, "min.insync.replicas", "2");
        take_defaults(file.path(), &mut plan).map_err(|error| error.root_cause().to_string())?;
        Ok(plan.image().cluster_configs().iter().map(|(name, value)| format!("{name}={value} ")).collect())
    }

    fn carried_over(kind: i8, entries: &[(&str, &str)]) -> Plan {
        let entries = entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let metadata =
            Metadata { configs: [((kind, "one".to_owned()), entries)].into(), ..Metadata::default() };
        let mut plan = Plan { image: Some(ClusterImage::new()), ..Plan::default() };
        for feature in semel_metadata::feature::FEATURES {
            plan.push(&Record::FeatureLevel { name: feature.name.into(), level: *feature.levels.end() });
        }
        carry_over(&metadata, &mut plan);
        check_dead_letters(&mut plan);
        plan
    }

    #[test]
    fn a_subscription_is_taken_whole_or_not_at_all() {
        let with = |pattern| carried_over(CLIENT_METRICS, &[("metrics", "*"), ("match", pattern)]);
        assert!(with("client_id=a").notes.is_empty());
        let refused = with("client_id=(?!a).*");
        assert!(refused.notes[0].contains("metrics subscription"), "{:?}", refused.notes);
        assert_eq!(refused.image(), carried_over(CLIENT_METRICS, &[]).image());
    }

    #[test]
    fn records_in_kafkas_remote_storage_are_a_loss() {
        let losses = |value| carried_over(TOPIC, &[("remote.storage.enable", value)]).losses;
        assert_eq!(losses("TRUE"), ["records that exist only in tiered storage are not imported for: one"]);
        assert!(losses("false").is_empty());
    }

    #[test]
    fn a_dead_letter_topic_that_takes_no_letters_is_told() {
        let plan = carried_over(GROUP, &[("errors.deadletterqueue.topic.name", "dlq.missing")]);
        assert!(plan.notes[0].ends_with("until that is fixed: one"), "{:?}", plan.notes);
    }

    #[test]
    fn a_brokers_file_is_read_as_java_reads_it() {
        let text = "\u{feff}process.roles=broker\r\n# log.retention.ms=1\\\r\n  log.retention.hours : 2 \r\nlog.cleanup.policy compact,\\\r\n   delete\r\n\
                    min.insync.replicas=1";
        assert_eq!(
            defaults(text).unwrap(),
            "log.cleanup.policy=compact,delete log.retention.ms=7200000 min.insync.replicas=2 "
        );
        assert_eq!(
            defaults("process.roles=broker\nlog.retention.hours=-1").unwrap(),
            "log.retention.ms=-1 min.insync.replicas=2 "
        );
        assert!(defaults("process.roles=broker\nlog.retention.ms=30d").unwrap().contains("=2592000000 "));
        assert!(defaults("process.roles=broker\nlog.retention.ms=soon").unwrap_err().contains("soon"));
        assert!(defaults("node.id=1").unwrap_err().contains("not a Kafka server.properties"));
    }
}
