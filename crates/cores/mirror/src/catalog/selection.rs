//! A mirror's settings, and the topics and groups that they select.

use std::collections::BTreeSet;

use regex::Regex;
use semel_metadata::mirror::MirrorSpec;
use semel_model::TopicName;

const SERVERS_MAX: usize = 64;
const ADDRESS_BYTES_MAX: usize = 300;
const URL_BYTES_MAX: usize = 2048;
const PATTERN_BYTES_MAX: usize = 16 << 10;
const REGEX_BYTES_MAX: usize = 4 << 20;
const INTERNAL: [&str; 4] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"];
/// Of topics that belong to a cluster's own services.
const RESERVED_PREFIXES: [&str; 4] = ["__", "_schemas", "_confluent", "_redpanda"];

/// The compiled patterns of a mirror.
#[derive(Clone, Debug)]
pub struct Selection {
    topics: Regex,
    excluded: Option<Regex>,
    /// The alternatives of the topic pattern, read as names.
    named: BTreeSet<String>,
    groups: Option<Regex>,
}

impl Selection {
    /// Errors: what is wrong with a pattern.
    pub fn of(spec: &MirrorSpec) -> Result<Self, String> {
        if spec.topics.is_empty() {
            return Err("the topic pattern is empty: use '.*' for all topics".to_owned());
        }
        let name = |part: &str| part.trim_matches(['(', '?', ':', ')', '^', '$']).replace('\\', "");
        // RE2 has no look-ahead, so this one form of it cannot mean anything else.
        let parts = spec.topics.strip_prefix("(?!(?:").and_then(|rest| rest.split_once(")$)"));
        let (excluded, topics) =
            parts.map_or((None, &*spec.topics), |(excluded, topics)| (Some(excluded), topics));
        Ok(Self {
            topics: compile("topic", topics)?,
            excluded: excluded.map(|pattern| compile("exclusion", pattern)).transpose()?,
            named: topics.split('|').map(name).collect(),
            groups: (!spec.groups.is_empty()).then(|| compile("group", &spec.groups)).transpose()?,
        })
    }

    /// Whether a topic is copied. One with a reserved name must be spelled out.
    #[must_use]
    pub fn has_topic(&self, name: &str) -> bool {
        self.matches_topic(name) && (!is_reserved(name) || self.named.contains(name))
    }

    /// Whether the pattern matches a topic that is not internal, even one with a reserved name.
    #[must_use]
    pub fn matches_topic(&self, name: &str) -> bool {
        !INTERNAL.contains(&name)
            && self.topics.is_match(name)
            && !self.excluded.as_ref().is_some_and(|excluded| excluded.is_match(name))
    }

    /// Whether a group's offsets are copied.
    #[must_use]
    pub fn has_group(&self, id: &str) -> bool {
        self.groups.as_ref().is_none_or(|groups| groups.is_match(id))
    }

    /// Whether the group pattern accepts any text after `prefix`, as far as two dissimilar samples show.
    #[must_use]
    pub fn has_groups_under(&self, prefix: &str) -> bool {
        ["a", "~ 0/Z.-_é"].iter().all(|rest| self.has_group(&format!("{prefix}{rest}")))
    }
}

/// Whether a topic's name is of the kind that a cluster's own services use.
#[must_use]
pub fn is_reserved(name: &str) -> bool {
    RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Errors: the first setting that is not valid. A value that may hold a password is not repeated.
pub fn validate(spec: &MirrorSpec) -> Result<(), String> {
    if !(1..=SERVERS_MAX).contains(&spec.bootstrap_servers.len()) {
        return Err(format!("a mirror needs 1 to {SERVERS_MAX} addresses of the source's brokers"));
    }
    for server in &spec.bootstrap_servers {
        if server.len() > ADDRESS_BYTES_MAX || server.contains('@') || server.contains("://") {
            return Err("an address of the source must be HOST:PORT: TLS and the login are set in the credentials file".to_owned());
        }
        let address = semel_model::input::address(server, 0).unwrap_or_default();
        if address.is_empty() || address.starts_with(':') || address.ends_with(":0") {
            return Err(format!("{server:?} is not an address: expected HOST:PORT"));
        }
    }
    let name = &spec.credentials;
    if !name.is_empty() && (name.starts_with('.') || TopicName::new(name).is_err()) {
        return Err(
            "the credentials must be the NAME of a file NAME.properties in semel.mirror.credentials.dir: \
                    letters, digits, '.', '_' and '-', without a leading '.'"
                .to_owned(),
        );
    }
    if !(0..=i32::from(i16::MAX)).contains(&spec.replication_factor) {
        return Err(format!("the replication factor must be from 1 to {}, or 0 for the source's", i16::MAX));
    }
    validate_url(&spec.schema_registry_url)?;
    Selection::of(spec).map(drop)
}

/// Advice for a pattern that looks like a glob or a list, to be appended to a message; otherwise empty.
#[must_use]
pub fn hint(pattern: &str) -> &'static str {
    if pattern.contains(',') && !pattern.contains('{') {
        "; it is a regular expression, so separate names with '|' instead of ','"
    } else if pattern.match_indices('*').any(|(at, _)| !pattern[..at].ends_with(['.', ']', ')'])) {
        "; it is a regular expression, so write '.*' instead of '*'"
    } else {
        ""
    }
}

fn compile(what: &str, pattern: &str) -> Result<Regex, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("the {what} pattern is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    semel_model::input::whole_re2(pattern, REGEX_BYTES_MAX)
        .map_err(|why| format!("the {what} pattern is not valid: {why}{}", hint(pattern)))
}

fn validate_url(url: &str) -> Result<(), String> {
    if url.contains(['@', '?', '#']) {
        return Err("the schema registry's URL must have no login, query or fragment: set basic.auth.user.info in the credentials file".to_owned());
    }
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let host = rest.and_then(|rest| semel_model::input::address(rest.split('/').next()?, 80).ok());
    let is_plain = url.len() <= URL_BYTES_MAX && url.bytes().all(|byte| byte.is_ascii_graphic());
    if url.is_empty() || is_plain && host.is_some_and(|host| !host.starts_with(':')) {
        return Ok(());
    }
    Err("the schema registry's URL must be http://HOST:PORT or https://HOST:PORT, with an optional path"
        .to_owned())
}
