//! The defaults that Kafka's DescribeConfigs reports, where they differ from those that gRPC reports.

use semel_metadata::config::{Change, Resolved, Source, group::STREAMS_ASSIGNOR_NAME, resolve::Synonym};

/// Kafka lists a default in another unit, such as `log.retention.hours`, only after a value of the primary broker setting.
pub(crate) fn adjust_topic(Resolved { def, synonyms, .. }: &mut Resolved) {
    if let Some((primary, _)) = def.broker_defaults.first()
        && synonyms.iter().all(|synonym| synonym.name != *primary)
    {
        synonyms.retain(|synonym| synonym.source != Source::Default);
    }
}

/// Kafka ends the synonyms of a group setting with its default, even if that is empty or belongs to no broker setting.
pub(crate) fn adjust_group(Resolved { def, value, synonyms, .. }: &mut Resolved) {
    if def.change == Change::DefaultOnly || synonyms.iter().any(|synonym| synonym.source == Source::Default) {
        return;
    }
    let (name, default) = if def.name == STREAMS_ASSIGNOR_NAME.name() {
        const ASSIGNOR: &str = "sticky";
        if value.is_empty() {
            value.push_str(ASSIGNOR);
        }
        ("group.streams.assignors", ASSIGNOR)
    } else {
        (def.broker_defaults.first().map_or(def.name, |(name, _)| *name), def.default)
    };
    synonyms.push(Synonym { name, value: default.to_owned(), source: Source::Default });
}
