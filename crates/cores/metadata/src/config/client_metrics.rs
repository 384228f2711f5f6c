//! Subscriptions to clients' metrics (KIP-714): their settings, and what they ask of a client.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

use super::{
    ConfigDef, InvalidConfig, find,
    setting::{UNSET, millis, plain, settings},
    split_list,
};
use crate::Configs;

settings! {
    SUBSCRIPTION_SETTINGS, SUBSCRIPTION_CONFIGS;

    /// How often a client pushes its metrics.
    INTERVAL_MS: i32 = millis("interval.ms", "300000").within(100, 3_600_000).live();
    /// Selects the clients that push metrics. Every SELECTOR=REGEX entry must match; empty means every client.
    MATCH: Vec<String> = plain("match", UNSET).live();
    /// Prefixes of the names of the metrics that are pushed, or * for all.
    METRICS: Vec<String> = plain("metrics", UNSET).live();
}

/// The most subscriptions in a cluster: each request of a client is matched against all.
pub const SUBSCRIPTIONS_MAX: usize = 256;
/// The properties of a client that [`MATCH`] can name.
pub const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

pub(super) const WHAT: &str = "client metrics";
const ALL_METRICS: &str = "*";
/// Of one compiled regular expression, and of the cache that it builds while it matches.
const REGEX_BYTES_MAX: usize = 256 << 10;

/// One subscription, ready to be matched.
#[derive(Debug)]
pub struct Subscription {
    prefixes: Vec<String>,
    interval_ms: i32,
    selectors: BTreeMap<&'static str, Regex>,
}

/// The sum of the subscriptions that match a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RequestedMetrics {
    /// Of the metrics' names: none, some, or `*` alone.
    pub prefixes: BTreeSet<String>,
    /// The shortest of their intervals. A client that none matches asks again after this time.
    pub interval_ms: i32,
}

/// The definition of a subscription's setting.
#[must_use]
pub fn definition(name: &str) -> Option<&'static ConfigDef> {
    find(SUBSCRIPTION_SETTINGS, name).map(|setting| &setting.def)
}

/// Checks one entry of a subscription, and returns the value as it is to be stored.
pub fn canonical(name: &str, value: &str) -> Result<String, InvalidConfig> {
    let unknown = || InvalidConfig::UnknownName { what: WHAT, name: name.to_owned() };
    let setting = find(SUBSCRIPTION_SETTINGS, name).ok_or_else(unknown)?;
    setting
        .normalized(value)
        .map_err(|_| setting.def.wrong_type(value, "number of milliseconds or duration"))?;
    let value = setting.canonical(value)?;
    if name == MATCH.name() {
        selectors(&value).map_err(|why| setting.def.out_of_bounds(&value, why))?;
    }
    Ok(value)
}

impl Subscription {
    /// From its stored entries; `None` if this build cannot read them.
    #[must_use]
    pub fn of(configs: &Configs) -> Option<Self> {
        let text = |name: &str| configs.get(name).map(|value| &**value);
        Some(Self {
            prefixes: split_list(text(METRICS.name()).unwrap_or(UNSET)).map(str::to_owned).collect(),
            interval_ms: text(INTERVAL_MS.name()).map_or(Ok(INTERVAL_MS.default_value()), str::parse).ok()?,
            selectors: selectors(text(MATCH.name()).unwrap_or(UNSET)).ok()?,
        })
    }

    fn matches(&self, client: &BTreeMap<&str, String>) -> bool {
        self.selectors.iter().all(|(name, regex)| client.get(name).is_some_and(|value| regex.is_match(value)))
    }
}

impl RequestedMetrics {
    /// For a client with these values of the [`SELECTORS`].
    #[must_use]
    pub fn of<'a>(client: &BTreeMap<&str, String>, all: impl Iterator<Item = &'a Subscription>) -> Self {
        let matching: Vec<_> = all.filter(|subscription| subscription.matches(client)).collect();
        let mut prefixes: BTreeSet<_> = matching.iter().flat_map(|one| &one.prefixes).cloned().collect();
        if prefixes.contains(ALL_METRICS) {
            prefixes.retain(|prefix| prefix == ALL_METRICS);
        }
        let shortest = matching.iter().map(|one| one.interval_ms).min();
        Self { prefixes, interval_ms: shortest.unwrap_or_else(|| INTERVAL_MS.default_value()) }
    }

    /// Whether a metric of this name is among them.
    #[must_use]
    pub fn includes(&self, metric: &str) -> bool {
        self.prefixes.iter().any(|prefix| prefix == ALL_METRICS || metric.starts_with(prefix))
    }
}

/// Of a selector that is named twice the last counts, as in Kafka.
fn selectors(list: &str) -> Result<BTreeMap<&'static str, Regex>, String> {
    let selector = |entry: &str| {
        let pair = entry.split_once('=').map(|(name, pattern)| (name.trim(), pattern.trim()));
        let (name, pattern) =
            pair.filter(|(_, pattern)| !pattern.is_empty()).ok_or("each entry must be SELECTOR=REGEX")?;
        let known = SELECTORS.into_iter().find(|known| *known == name);
        let name = known.ok_or_else(|| format!("a selector must be one of {}", SELECTORS.join(", ")))?;
        // Kafka reads these as Java does, which agrees with RE2 but for the intersection of classes.
        if pattern.contains("&&") {
            return Err(format!("the regular expression of {name} has &&, which is not supported"));
        }
        let regex = semel_model::input::whole_re2(pattern, REGEX_BYTES_MAX)
            .map_err(|why| format!("the regular expression of {name} is not valid: {why}"))?;
        Ok((name, regex))
    };
    split_list(list).map(selector).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subscription(entries: &[(&str, &str)]) -> Subscription {
        let mut configs = Configs::new();
        for (name, value) in entries {
            configs.insert((*name).into(), canonical(name, value).unwrap().into());
        }
        Subscription::of(&configs).unwrap()
    }

    #[test]
    fn a_client_gets_the_sum_of_the_subscriptions_that_match_it_whole() {
        let all = [
            subscription(&[("metrics", "a.,b."), ("interval.ms", "1h"), ("match", "client_id=app-\\d+|web")]),
            subscription(&[("metrics", "[b., c.]"), ("interval.ms", "100"), ("match", "client_id = app-1")]),
            subscription(&[("metrics", "*"), ("match", "client_id=web,client_source_port=7")]),
            subscription(&[("metrics", "d."), ("match", "client_software_name=.*")]),
        ];
        for (id, port, prefixes, interval_ms) in [
            ("app-1", "7", "a. b. c.", 100),
            ("app-12", "7", "a. b.", 3_600_000),
            ("app-1x", "7", "", 300_000),
            ("web", "7", "*", 300_000),
            ("web", "77", "a. b.", 3_600_000),
        ] {
            let client = [("client_id", id.to_owned()), ("client_source_port", port.to_owned())].into();
            let prefixes = prefixes.split_whitespace().map(str::to_owned).collect();
            assert_eq!(
                RequestedMetrics::of(&client, all.iter()),
                RequestedMetrics { prefixes, interval_ms },
                "{id}"
            );
        }
    }

    #[test]
    fn classes_are_of_ascii_and_quotes_are_text() {
        for (pattern, id, matches) in [
            (r"[\w-]{22}", "4L6g3nShT-eMCtK--X86sw", true),
            (r"app-\w{8}", "app-abcdefgé", false),
            (r"\Qa.b\E", "a.b", true),
            (r"\Qa.b\E", "a-b", false),
        ] {
            let one = subscription(&[("match", &format!("client_id={pattern}"))]);
            assert_eq!(one.matches(&[("client_id", id.to_owned())].into()), matches, "{pattern} {id}");
        }
    }

    #[test]
    fn a_refusal_says_why() {
        for (name, value, why) in [
            ("metric", "a", "did you mean metrics?"),
            ("interval.ms", "99", "from 100 to 3600000"),
            ("interval.ms", "often", "not a number"),
            ("match", "client_id", "SELECTOR=REGEX"),
            ("match", "client_id=", "SELECTOR=REGEX"),
            ("match", "user=a", "one of client_instance_id"),
            ("match", "client_id=a)|(b", "unopened group"),
            ("match", "client_id=(?!a).*", "look-around"),
            ("match", "client_id=[a-z&&[^b]]", "has &&"),
            ("match", "client_id=(.{999}){999}", "size limit"),
        ] {
            let refusal = canonical(name, value).unwrap_err().to_string();
            assert!(refusal.contains(why), "{name}={value}: {refusal}");
        }
    }
}
