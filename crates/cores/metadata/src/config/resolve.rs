//! The value in force, and where it came from: the topic or group, the broker, the cluster, a node's file, built in (KIP-226).
//!
//! Among files, that of the node that decides comes first, then the others in the order of [`FileOwner`]. What a broker decides for
//! itself it never takes from another broker's file.

use std::{collections::BTreeMap, sync::Arc};

use semel_model::{BrokerId, Millis};

use super::{
    BROKER_SETTINGS, ConfigDef, FileOwner, Key, Kind, Role, Scope, Setting, TOPIC_SETTINGS, Value,
    broker_setting,
    group::GROUP_SETTINGS,
    kafka_only::KAFKA_ONLY,
    parse_boolean, split_list,
    topic::{SEMEL_HTTP_IDEMPOTENCY_KEY, SEMEL_IDEMPOTENCY_WINDOW_MS},
    topic_setting_of,
};
use crate::{
    config::topic::MIN_INSYNC_REPLICAS,
    image::{ClusterImage, Configs},
    min_isr::MinIsr,
};

/// What a node's own file says, by Kafka's names.
pub type StaticConfigs = BTreeMap<String, String>;

/// Where a value came from, the strongest first. The numbers are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Set for the topic.
    Topic = 1,
    /// Set for the broker at run time.
    DynamicBroker = 2,
    /// Set for all brokers at run time.
    DynamicDefaultBroker = 3,
    /// In a node's file.
    StaticBroker = 4,
    /// Built in.
    Default = 5,
    /// Set for the group: as strong as for a topic.
    Group = 8,
}

/// The value that counts for one setting.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolved {
    /// Which setting.
    pub def: &'static ConfigDef,
    /// Its value.
    pub value: String,
    /// Where from.
    pub source: Source,
    /// Every value there is for it, under its own or a synonym's name, the one that counts first.
    pub synonyms: Vec<Synonym>,
}

/// One of the values a setting could have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The name it was given under.
    pub name: &'static str,
    /// As given there.
    pub value: String,
    /// Where.
    pub source: Source,
}

/// All settings of one topic or broker. Every setting of the table is there, so the getters only answer `None`
/// for a name that is not in it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Effective {
    entries: BTreeMap<&'static str, Resolved>,
    /// Of the values that come from a file.
    files: BTreeMap<&'static str, FileOwner>,
}

impl Effective {
    /// The value of a setting.
    #[must_use]
    pub fn value<T: Value>(&self, key: Key<T>) -> T {
        debug_assert!(self.entries.contains_key(key.name()), "{} is of another table", key.name());
        self.parsed(key.name(), T::read).unwrap_or_default()
    }

    /// The value of a setting in milliseconds.
    #[must_use]
    pub fn millis<T: Value + Into<i64>>(&self, key: Key<T>) -> Millis {
        Millis(self.value(key).into())
    }

    /// The value of a count or size; 0 if it is negative.
    #[must_use]
    pub fn size<T: Value + Into<i64>>(&self, key: Key<T>) -> usize {
        usize::try_from(self.value(key).into().max(0)).unwrap_or(usize::MAX)
    }

    /// Whether somebody has given a setting a value, be it the default.
    #[must_use]
    pub fn is_given<T>(&self, key: Key<T>) -> bool {
        self.get(key.name()).is_some_and(|entry| entry.source != Source::Default)
    }

    /// A topic's settings, with the default that depends on its replication factor.
    #[must_use]
    pub fn at_factor(self, image: &ClusterImage, factor: usize) -> Self {
        let minimum = MinIsr::of(image, &self).at(factor).to_string();
        self.with_default(MIN_INSYNC_REPLICAS.name(), minimum)
    }

    fn with_default(mut self, name: &str, value: String) -> Self {
        if let Some(entry) = self.entries.get_mut(name).filter(|one| one.source == Source::Default) {
            entry.synonyms.iter_mut().for_each(|synonym| synonym.value.clone_from(&value));
            entry.value = value;
        }
        self
    }

    /// The node in whose file a setting's value stands, if it comes from a file.
    #[must_use]
    pub fn file_of(&self, name: &str) -> Option<FileOwner> {
        self.files.get(name).copied()
    }

    /// Every setting, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Resolved> {
        self.entries.values()
    }

    /// One setting.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Resolved> {
        self.entries.get(name)
    }

    /// Its text.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name).map(|entry| entry.value.as_str())
    }

    /// Its number; the default's if the value, stored by another version, is none.
    #[must_use]
    pub fn long(&self, name: &str) -> Option<i64> {
        self.parsed(name, |text| text.parse().ok())
    }

    /// Its number, like [`long`](Self::long).
    #[must_use]
    pub fn int(&self, name: &str) -> Option<i32> {
        self.parsed(name, |text| text.parse().ok())
    }

    /// Its number, like [`long`](Self::long).
    #[must_use]
    pub fn double(&self, name: &str) -> Option<f64> {
        self.parsed(name, |text| text.parse().ok())
    }

    /// Its truth, like [`long`](Self::long).
    #[must_use]
    pub fn boolean(&self, name: &str) -> Option<bool> {
        self.parsed(name, parse_boolean)
    }

    /// Its entries; empty for a name that is not in the table.
    pub fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        split_list(self.text(name).unwrap_or_default())
    }

    fn parsed<T>(&self, name: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        let entry = self.get(name)?;
        parse(entry.value.trim()).or_else(|| parse(entry.def.default))
    }
}

/// The settings of a topic as `broker` sees them.
///
/// `topic` is what was set for the topic: [`ClusterImage::topic_configs`], or what a new one would get.
#[must_use]
pub fn resolve_topic(
    image: &ClusterImage,
    broker: BrokerId,
    statics: &StaticConfigs,
    topic: &Configs,
) -> Effective {
    let all =
        View::of(image, FileOwner::Broker(broker), statics).all(TOPIC_SETTINGS, Some((topic, Source::Topic)));
    if topic.get(SEMEL_HTTP_IDEMPOTENCY_KEY.name()).is_none_or(|key| key.is_empty()) {
        return all;
    }
    // Webhook senders retry for three days.
    all.with_default(SEMEL_IDEMPOTENCY_WINDOW_MS.name(), "604800000".to_owned())
}

/// The settings of a group as `broker` sees them.
#[must_use]
pub fn resolve_group(image: &ClusterImage, broker: BrokerId, statics: &StaticConfigs, id: &str) -> Effective {
    let own = (&image.group_configs_with_notes(id), Source::Group);
    View::of(image, FileOwner::Broker(broker), statics).all(GROUP_SETTINGS, Some(own))
}

/// The settings of a broker. Those that another role decides by have the values that they have there.
#[must_use]
pub fn resolve_broker(image: &ClusterImage, broker: BrokerId, statics: &StaticConfigs) -> Effective {
    resolve_role(image, FileOwner::Broker(broker), statics)
}

/// The broker settings as any node sees them, whose own file says `statics`.
#[must_use]
pub fn resolve_role(image: &ClusterImage, node: FileOwner, statics: &StaticConfigs) -> Effective {
    let view = View::of(image, node, statics);
    // Those that only Kafka acts on are shown while they are set, so that they can be found and removed.
    let set =
        view.dynamic().flat_map(|(configs, _)| configs.keys()).filter_map(|name| KAFKA_ONLY.get(&**name));
    let creates_topics = image.feature(crate::feature::EXPLICIT_TOPICS) == 0;
    view.all(&BROKER_SETTINGS.iter().copied().chain(set).collect::<Vec<_>>(), None)
        .with_default(super::broker::AUTO_CREATE_TOPICS_ENABLE.name(), creates_topics.to_string())
}

/// The settings every broker has that was not told otherwise: what was set for all of them, and the built-in.
#[must_use]
pub fn resolve_cluster_default(image: &ClusterImage) -> Effective {
    resolve_broker(image, BrokerId::NONE, &StaticConfigs::new())
}

/// The value that somebody has given a broker setting, as `node` sees it. `own` is what its file says, where that may be newer than
/// what the image has of it.
#[must_use]
pub fn given<T: Value>(
    image: &ClusterImage,
    node: FileOwner,
    own: Option<&StaticConfigs>,
    key: Key<T>,
) -> Option<T> {
    let view = View { image, node, own };
    let mut values = view.values(key.setting);
    values.find_map(|(text, ..)| T::read(&readable(key.setting, text)?))
}

/// A coordinator's configuration, which follows the settings that other nodes' files give.
#[derive(Clone, Debug)]
pub struct Derived<C> {
    node: FileOwner,
    own: Arc<StaticConfigs>,
    derive: fn(&Effective) -> Result<C, String>,
}

impl<C> Derived<C> {
    /// For a node whose own file says `own`. `derive` fails with a sentence that names the settings that disagree.
    #[must_use]
    pub fn new(node: FileOwner, own: StaticConfigs, derive: fn(&Effective) -> Result<C, String>) -> Self {
        Self { node, own: Arc::new(own), derive }
    }

    /// The configuration in a cluster; in an empty one, that of the own file alone.
    pub fn of(&self, image: &ClusterImage) -> Result<C, String> {
        (self.derive)(&resolve_role(image, self.node, &self.own))
    }

    /// As [`of`](Self::of); where the files disagree, without only those of the others' settings that do not fit. One mistake must
    /// not take an unrelated retention back to its default. `None`: the own file alone is wrong.
    #[must_use]
    pub fn as_far_as_possible(&self, image: &ClusterImage) -> Option<C> {
        let all = resolve_role(image, self.node, &self.own);
        (self.derive)(&all).ok().or_else(|| {
            let alone = |file: &StaticConfigs| {
                (self.derive)(&resolve_role(&ClusterImage::new(), self.node, file)).ok()
            };
            let mut fitting = StaticConfigs::clone(&self.own);
            let given = || all.iter().filter(|one| one.source != Source::Default);
            // Twice: a heartbeat interval may fit only once its session timeout is there.
            for one in given().chain(given()) {
                let mut tried = fitting.clone();
                tried.entry(one.def.name.to_owned()).or_insert_with(|| one.value.clone());
                if alone(&tried).is_some() {
                    fitting = tried;
                }
            }
            alone(&fitting)
        })
    }
}

/// The sources of settings, as one node sees them.
struct View<'a> {
    image: &'a ClusterImage,
    node: FileOwner,
    own: Option<&'a StaticConfigs>,
}

/// A value that a setting may take.
struct Candidate {
    value: String,
    synonym: Synonym,
    file: Option<FileOwner>,
}

impl<'a> View<'a> {
    const fn of(image: &'a ClusterImage, node: FileOwner, own: &'a StaticConfigs) -> Self {
        Self { image, node, own: Some(own) }
    }

    /// `specific` is what was set for a topic or group; without it the table is the brokers'.
    fn all(&self, table: &[&'static Setting], specific: Option<(&Configs, Source)>) -> Effective {
        let mut effective = Effective::default();
        for setting @ Setting { def, .. } in table.iter().copied() {
            let mut found = Vec::new();
            if let Some((configs, source)) = specific {
                found
                    .extend(configs.get(def.name).and_then(|text| candidate(setting, text, 1, source, None)));
                for (name, factor) in def.broker_defaults {
                    found
                        .extend(broker_setting(name).into_iter().flat_map(|of| self.candidates(of, *factor)));
                }
            } else {
                found.extend(self.candidates(setting, 1));
            }
            // The sort is stable: within one source the stronger name wins, which was found first.
            found.sort_by_key(|Candidate { synonym, file, .. }| {
                (synonym.source != Source::Group, synonym.source, file.map(|file| rank(setting, file)))
            });
            let (value, source) = found.first().map_or_else(
                || (def.default.to_owned(), Source::Default),
                |first| (first.value.clone(), first.synonym.source),
            );
            effective.files.extend(found.first().and_then(|first| Some((def.name, first.file?))));
            let synonyms = found.into_iter().map(|one| one.synonym).collect();
            effective.entries.insert(def.name, Resolved { def, value, source, synonyms });
        }
        effective
    }

    fn candidates(&self, setting: &'static Setting, factor: i64) -> impl Iterator<Item = Candidate> {
        let default =
            Some((setting.def.default, Source::Default, None)).filter(|(text, ..)| !text.is_empty());
        let values = self.values(setting).chain(default);
        values.filter_map(move |(text, source, file)| candidate(setting, text, factor, source, file))
    }

    /// Every value that was given to a broker setting, the strongest first.
    fn values(
        &self,
        setting: &'static Setting,
    ) -> impl Iterator<Item = (&'a str, Source, Option<FileOwner>)> {
        let (name, node) = (setting.def.name, self.node);
        let counts = move |source: Source| source != Source::DynamicBroker || setting.role == Role::Broker;
        let dynamic = self.dynamic().filter(move |(_, source)| counts(*source));
        let dynamic =
            dynamic.filter_map(move |(configs, source)| Some((&**configs.get(name)?, source, None)));
        let others = self.image.files().filter(|(owner, _)| match owner {
            _ if *owner == node => self.own.is_none(),
            FileOwner::Broker(_) if setting.role == Role::Broker => false,
            _ => setting.scope == Scope::Cluster,
        });
        let mut files: Vec<_> =
            others.filter_map(|(owner, file)| Some((owner, &**file.get(name)?))).collect();
        files.extend(self.own.and_then(|own| Some((node, own.get(name)?.as_str()))));
        files.sort_by_key(|(owner, _)| rank(setting, *owner));
        files.retain(|(owner, _)| !self.is_overruled(setting, *owner));
        dynamic.chain(files.into_iter().map(|(owner, text)| (text, Source::StaticBroker, Some(owner))))
    }

    /// Whether a file that comes before `owner`'s says the same in another unit, as `log.retention.hours` does of `log.retention.ms`.
    fn is_overruled(&self, setting: &Setting, owner: FileOwner) -> bool {
        let name = setting.def.name;
        let synonyms = || {
            topic_setting_of(name)
                .into_iter()
                .flat_map(|topic| topic.def.broker_defaults)
                .map(|(other, _)| *other)
        };
        let comes_before = |file| rank(setting, file) < rank(setting, owner);
        let is_in_own =
            |other| comes_before(self.node) && self.own.is_some_and(|own| own.contains_key(other));
        let is_in_shared = |other: &str| {
            let mut shared =
                self.image.files().filter(|(file, _)| file.role() != Role::Broker && comes_before(*file));
            shared.any(|(_, file)| file.contains_key(other))
        };
        owner != self.node
            && synonyms().any(|other| other != name && (is_in_own(other) || is_in_shared(other)))
    }

    fn dynamic(&self) -> impl Iterator<Item = (&'a Configs, Source)> + use<'a> {
        let own = match self.node {
            FileOwner::Broker(id) => Some((self.image.broker_configs(id), Source::DynamicBroker)),
            FileOwner::Controller | FileOwner::Coordinator(_) => None,
        };
        own.into_iter().chain([(self.image.cluster_configs(), Source::DynamicDefaultBroker)])
    }
}

fn rank(setting: &Setting, file: FileOwner) -> (bool, FileOwner) {
    (file.role() != setting.role, file)
}

fn candidate(
    setting: &Setting,
    text: &str,
    factor: i64,
    source: Source,
    file: Option<FileOwner>,
) -> Option<Candidate> {
    let value = if source == Source::Default { text.to_owned() } else { readable(setting, text)? };
    Some(Candidate {
        value: scaled(&value, factor),
        synonym: Synonym { name: setting.def.name, value, source },
        file,
    })
}

/// A stored value in canonical form; `None` if it counts as not given. An earlier version has stored any text for some numbers.
fn readable(setting: &Setting, text: &str) -> Option<String> {
    match setting.normalized(text) {
        Ok(value) => Some(value)
            .filter(|value| !value.is_empty() || !matches!(setting.def.kind, Kind::Int | Kind::Long)),
        Err(_) => setting.safe_value().map(str::to_owned),
    }
}

/// A number in its topic setting's unit. -1 stays "no limit".
fn scaled(value: &str, factor: i64) -> String {
    if factor == 1 {
        return value.to_owned();
    }
    match value.trim().parse::<i64>() {
        Ok(number) if number >= 0 => number.saturating_mul(factor).to_string(),
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use semel_model::MetadataIndex;

    use super::*;
    use crate::{ConfigResource, CoordinatorKind, Record, config::broker};

    fn set(image: &mut ClusterImage, resource: ConfigResource, key: &str, value: &str) {
        let record = Record::ConfigChange { resource, key: key.into(), value: Some(value.into()) };
        image.apply(MetadataIndex(1), &record);
    }

    fn retention(image: &ClusterImage, statics: &StaticConfigs, topic: &Configs) -> (i64, Source) {
        let effective = resolve_topic(image, BrokerId(1), statics, topic);
        (effective.long("retention.ms").unwrap(), effective.get("retention.ms").unwrap().source)
    }

    #[test]
    fn the_strongest_source_wins() {
        let mut image = ClusterImage::new();
        let mut statics = StaticConfigs::new();
        let mut topic = Configs::new();
        assert_eq!(retention(&image, &statics, &topic), (604_800_000, Source::Default));
        statics.insert("log.retention.hours".into(), "2".into());
        assert_eq!(retention(&image, &statics, &topic), (7_200_000, Source::StaticBroker));
        statics.insert("log.retention.minutes".into(), "3".into());
        assert_eq!(retention(&image, &statics, &topic), (180_000, Source::StaticBroker));
        set(&mut image, ConfigResource::Cluster, "log.retention.ms", "50");
        assert_eq!(retention(&image, &statics, &topic), (50, Source::DynamicDefaultBroker));
        set(&mut image, ConfigResource::Broker(BrokerId(1)), "log.retention.ms", "40");
        assert_eq!(retention(&image, &statics, &topic), (40, Source::DynamicBroker));
        topic.insert(Arc::from("retention.ms"), Arc::from("-1"));
        assert_eq!(retention(&image, &statics, &topic), (-1, Source::Topic));
        let effective = resolve_topic(&image, BrokerId(1), &statics, &topic);
        let names: Vec<_> =
            effective.get("retention.ms").unwrap().synonyms.iter().map(|entry| entry.name).collect();
        assert_eq!(
            names,
            [
                "retention.ms",
                "log.retention.ms",
                "log.retention.ms",
                "log.retention.minutes",
                "log.retention.hours",
                "log.retention.hours"
            ]
        );
    }

    fn with_files(files: &[(FileOwner, &str, &str)]) -> ClusterImage {
        let mut image = ClusterImage::new();
        for (owner, name, value) in files {
            image.files.entry(*owner).or_default().insert((*name).into(), (*value).into());
        }
        image
    }

    #[test]
    fn every_node_sees_the_value_of_the_role_that_decides() {
        const NAME: &str = "num.partitions";
        let [one, two] = [1, 2].map(|id| FileOwner::Broker(BrokerId(id)));
        let groups = FileOwner::Coordinator(CoordinatorKind::Group);
        let weakest_first =
            [(groups, NAME, "2"), (two, NAME, "3"), (one, NAME, "4"), (FileOwner::Controller, NAME, "5")];
        for (count, expected) in (1..=4).zip(2..) {
            let image = with_files(&weakest_first[..count]);
            assert_eq!(given(&image, FileOwner::Controller, None, broker::NUM_PARTITIONS), Some(expected));
            let own = image
                .file(two)
                .into_iter()
                .flatten()
                .map(|(name, value)| (name.to_string(), value.to_string()));
            let seen = resolve_role(&image, two, &own.collect());
            assert_eq!(
                (seen.value(broker::NUM_PARTITIONS), seen.file_of(NAME)),
                (expected, Some(weakest_first[count - 1].0))
            );
        }
    }

    #[test]
    fn a_brokers_own_file_comes_before_a_stronger_name_in_another() {
        let (statics, topic) = (StaticConfigs::new(), Configs::new());
        let image = with_files(&[(FileOwner::Broker(BrokerId(2)), "log.retention.ms", "5")]);
        assert_eq!(retention(&image, &statics, &topic), (604_800_000, Source::Default));
        let image = with_files(&[(FileOwner::Controller, "log.retention.ms", "5")]);
        assert_eq!(retention(&image, &statics, &topic), (5, Source::StaticBroker));
        let statics = StaticConfigs::from([("log.retention.hours".into(), "1".into())]);
        assert_eq!(retention(&image, &statics, &topic), (3_600_000, Source::StaticBroker));
        assert_eq!(resolve_broker(&image, BrokerId(1), &statics).value(broker::LOG_RETENTION_MS), None);
    }

    #[test]
    fn a_setting_that_does_not_fit_takes_no_other_with_it() {
        let node = FileOwner::Broker(BrokerId(1));
        let image = with_files(&[(node, "group.max.size", "7"), (node, "offsets.retention.minutes", "99")]);
        let derived =
            Derived::new(FileOwner::Coordinator(CoordinatorKind::Group), StaticConfigs::new(), |settings| {
                let fits = !settings.is_given(broker::GROUP_MAX_SIZE);
                fits.then(|| settings.value(broker::OFFSETS_RETENTION_MINUTES)).ok_or_else(|| "no".to_owned())
            });
        assert_eq!((derived.of(&image).ok(), derived.as_far_as_possible(&image)), (None, Some(99)));
    }

    #[test]
    fn a_stored_retention_that_cannot_be_read_deletes_nothing() {
        for (stored, expected) in
            [("30d", 2_592_000_000), ("2_000", 2000), ("a month", -1), ("", 604_800_000)]
        {
            let mut image = ClusterImage::new();
            set(&mut image, ConfigResource::Cluster, "log.retention.ms", stored);
            assert_eq!(retention(&image, &StaticConfigs::new(), &Configs::new()).0, expected, "{stored}");
        }
    }

    #[test]
    fn every_setting_has_a_typed_value() {
        let image = ClusterImage::new();
        let topic = resolve_topic(&image, BrokerId(1), &StaticConfigs::new(), &Configs::new());
        assert_eq!(topic.int("max.message.bytes"), Some(1_048_588));
        assert_eq!(topic.boolean("preallocate"), Some(false));
        assert_eq!(topic.double("min.cleanable.dirty.ratio"), Some(0.5));
        assert_eq!(topic.list("cleanup.policy").collect::<Vec<_>>(), ["delete"]);
        assert_eq!(topic.text("semel.durability"), Some("fsync"));
        assert_eq!(topic.long("flush.ms"), Some(i64::MAX));
        assert_eq!(topic.text("nonsense"), None);
        let broker = resolve_broker(&image, BrokerId(1), &StaticConfigs::new());
        assert_eq!(broker.int("num.partitions"), Some(1));
        assert_eq!(broker.boolean("auto.create.topics.enable"), Some(true));
    }
}
