//! The findings of a check, and those that follow from settings.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use semel_metadata::config::{Effective, Source, Support, broker, broker_setting, split_list, suggestion};

use self::Severity::{Note, Warning};
use super::{
    settings::{Described, Deviation},
    some_of,
};

const TIERED: [&str; 3] = ["remote.storage.enable", "confluent.tier.enable", "redpanda.remote.write"];
const UNCLEAN: &str = "unclean.leader.election.enable";
/// Of records that compaction removes here before they are copied back.
pub const MARKERS_IN_GAPS: &str = "abort markers take the offsets of records that are compacted before they are copied back, and clients \
                                   without support for transactions, such as kafka-go, read markers as records";
/// A year.
const TIMESTAMP_LIMIT_MS: i64 = 365 * 86_400_000;
const SHORT_TOMBSTONE_MS: i64 = 3_600_000;
/// A lower value here can refuse or forget what the source accepts.
const LIMITS: [&str; 7] = [
    broker::GROUP_MAX_SESSION_TIMEOUT_MS.name(),
    broker::MESSAGE_MAX_BYTES.name(),
    broker::OFFSET_METADATA_MAX_BYTES.name(),
    broker::OFFSETS_RETENTION_MINUTES.name(),
    broker::SOCKET_REQUEST_MAX_BYTES.name(),
    broker::TRANSACTION_MAX_TIMEOUT_MS.name(),
    broker::TRANSACTIONAL_ID_EXPIRATION_MS.name(),
];
/// Applications notice any other value.
const BEHAVIOURS: [&str; 4] = [
    broker::AUTO_CREATE_TOPICS_ENABLE.name(),
    broker::GROUP_MIN_SESSION_TIMEOUT_MS.name(),
    broker::NUM_PARTITIONS.name(),
    broker::TRANSACTION_TWO_PHASE_COMMIT_ENABLE.name(),
];

/// How much a finding matters, the most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The mirror cannot be created.
    Blocker,
    /// Something may need to be done before the cutover.
    Warning,
    /// Applications keep working.
    Note,
}

/// Findings with the same text are merged into one that lists their subjects.
#[derive(Debug, Default)]
pub struct Findings(BTreeMap<(Severity, &'static str, String), BTreeSet<String>>);

impl Findings {
    /// Adds one about the whole source.
    pub fn add(&mut self, severity: Severity, kind: &'static str, text: &str) {
        self.0.entry((severity, kind, text.to_owned())).or_default();
    }

    /// Adds one if there are subjects.
    pub fn about(
        &mut self,
        severity: Severity,
        kind: &'static str,
        text: &str,
        subjects: impl IntoIterator<Item = impl Display>,
    ) {
        for subject in subjects {
            self.0.entry((severity, kind, text.to_owned())).or_default().insert(subject.to_string());
        }
    }

    /// Adds all of `other`.
    pub fn merge(&mut self, other: Self) {
        for (finding, subjects) in other.0 {
            self.0.entry(finding).or_default().extend(subjects);
        }
    }

    /// Each with its kind and message, the most severe first.
    pub fn finish(self) -> impl Iterator<Item = (Severity, &'static str, String)> {
        self.0.into_iter().map(|((severity, kind, text), subjects)| {
            let separator = if subjects.is_empty() { "" } else { ": " };
            (
                severity,
                kind,
                format!("{}{separator}{}", semel_model::input::escaped(&text), some_of(subjects)),
            )
        })
    }

    /// Reviews a topic's settings. `here` are this broker's.
    pub fn review_topic(
        &mut self,
        topic: &str,
        source: &Described<'_>,
        deviations: &[(String, Deviation)],
        here: &Effective,
    ) {
        let mut add = |severity, kind, text: &str| self.about(severity, kind, text, [topic]);
        for (name, deviation) in
            deviations.iter().filter(|(name, _)| name != UNCLEAN && !TIERED.contains(&name.as_str()))
        {
            let (severity, kind, what) = match deviation {
                Deviation::Unsupported => {
                    let instead = suggestion("topic", name);
                    let instead = instead
                        .strip_prefix("; use ")
                        .map(|other| format!(" (use {other})"))
                        .unwrap_or_default();
                    (
                        Warning,
                        "topic_setting_unsupported",
                        format!("is not supported as it is set{instead}, and is not copied"),
                    )
                }
                Deviation::NoEffect => {
                    (Note, "topic_setting_skipped", "has no effect on a copy, and is not copied".to_owned())
                }
                Deviation::LessDurable => (
                    Note,
                    "topic_setting_skipped",
                    "is replaced by this cluster's durability settings".to_owned(),
                ),
                Deviation::Adjusted(value) => {
                    (Note, "topic_setting_adjusted", format!("is changed to {value}"))
                }
            };
            add(severity, kind, &format!("{name} {what} for these topics"));
        }
        if TIERED.iter().any(|name| text(source, name) == "true") {
            add(
                Warning,
                "tiered_storage",
                "mirrored topics cannot use tiered storage, so the brokers' disks must hold all records of these topics",
            );
        }
        if text(source, UNCLEAN) == "true" {
            add(
                Warning,
                "unclean_election",
                "an unclean leader election at the source can stop the copy, and unclean.leader.election.enable is not copied for these topics",
            );
        }
        if text(source, "message.timestamp.type") == "LogAppendTime" {
            add(
                Note,
                "log_append_time",
                "records that are copied back get new timestamps, because these topics use LogAppendTime",
            );
        }
        if text(source, "cleanup.policy").contains("compact") {
            add(
                Note,
                "compacted_way_back",
                &format!("{MARKERS_IN_GAPS}, so start copying back right after the cutover of these topics"),
            );
        }
        let limits = ["message.timestamp.before.max.ms", "message.timestamp.difference.max.ms"];
        let refuses_old =
            limits.iter().any(|name| number(source, name).is_some_and(|ms| ms < TIMESTAMP_LIMIT_MS));
        if refuses_old && text(source, "message.timestamp.type") != "LogAppendTime" {
            add(
                Warning,
                "timestamp_limit",
                "the source refuses old timestamps, which stops a copy back that lags: raise message.timestamp.before.max.ms there for these topics",
            );
        }
        let is_short =
            number(source, "delete.retention.ms").is_some_and(|ms| (0..SHORT_TOMBSTONE_MS).contains(&ms));
        if is_short && text(source, "cleanup.policy").contains("compact") {
            add(
                Warning,
                "short_delete_retention",
                "a copy that lags can miss tombstones and stop, because delete.retention.ms is under one hour for these topics",
            );
        }
        let most = here.value(broker::SOCKET_REQUEST_MAX_BYTES);
        if number(source, "max.message.bytes") > Some(most.into()) {
            add(
                Warning,
                "message_size",
                &format!(
                    "max.message.bytes is above this cluster's socket.request.max.bytes of {most} for these topics"
                ),
            );
        }
    }

    /// Compares the settings of one of the source's brokers with this broker's.
    pub fn review_broker(&mut self, source: &Described<'_>, here: &Effective) {
        for name in LIMITS {
            if let Some((theirs, ours)) =
                number(source, name).zip(here.long(name)).filter(|(theirs, ours)| theirs > ours)
            {
                self.add(Warning, "broker_limit", &format!("{name} is {theirs} at the source and {ours} here: raise it if applications rely on it"));
            }
        }
        if text(source, broker::ALLOW_EVERYONE_IF_NO_ACL_FOUND.name()) == "true"
            && !text(source, "authorizer.class.name").is_empty()
        {
            self.add(
                Note,
                "open_by_default",
                "the source has allow.everyone.if.no.acl.found=true, so the first ACL on a topic locks out everyone else: \
                 before you deny Write to User:* on a topic without ACLs, allow All to User:*",
            );
        }
        let given = Source::DynamicBroker as i8..=Source::StaticBroker as i8;
        for (&name, entry) in source.iter().filter(|(_, entry)| given.contains(&entry.source)) {
            let (value, ours) = (text(source, name), here.text(name).unwrap_or_default());
            if matches!(name, "delegation.token.secret.key" | "delegation.token.master.key") {
                self.add(Warning, "delegation_tokens", "the source has delegation tokens enabled, which Semel lacks: clients that use one need another login");
            } else if name.ends_with("sasl.enabled.mechanisms") {
                let is_known =
                    |one: &&str| matches!(*one, "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" | "OAUTHBEARER");
                self.about(
                    Warning,
                    "sasl_mechanism",
                    "Semel lacks these SASL mechanisms of the source",
                    split_list(value).filter(|one| !is_known(one)),
                );
            } else if BEHAVIOURS.contains(&name) && !value.is_empty() && value != ours {
                self.add(
                    Note,
                    "broker_setting_differs",
                    &format!("{name} is {value} at the source and {ours} here"),
                );
            }
            // Every secured cluster has these, and Semel has its own way to set up the same.
            let is_setup = ["ssl.", "sasl.", "security.", "delegation.", "config."]
                .iter()
                .any(|prefix| name.starts_with(prefix));
            let setting = broker_setting(name)
                .filter(|setting| !is_setup && !value.is_empty() && value != setting.def.default);
            match setting.map(|setting| setting.support) {
                Some(Support::Critical) => self.about(
                    Warning,
                    "broker_setting_unsupported",
                    "Semel does not enforce these broker settings of the source",
                    [name],
                ),
                Some(Support::Unsupported) => self.about(
                    Note,
                    "broker_setting_ignored",
                    "these broker settings of the source have no effect in Semel",
                    [name],
                ),
                // Kafka's sample file sets thread counts and buffer sizes, which nobody has chosen.
                Some(Support::NoEffect) if entry.source != Source::StaticBroker as i8 => {
                    self.about(
                        Note,
                        "broker_setting_ignored",
                        "these broker settings of the source have no effect in Semel",
                        [name],
                    );
                }
                _ => {}
            }
        }
    }
}

fn text<'a>(source: &Described<'a>, name: &str) -> &'a str {
    source.get(name).and_then(|entry| entry.value).unwrap_or_default()
}

fn number(source: &Described<'_>, name: &str) -> Option<i64> {
    text(source, name).parse().ok()
}
