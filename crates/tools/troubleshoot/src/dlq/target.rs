//! Whether a replay would repeat or lose work in the topic that a letter goes to.
//!
//! A topic has no way to address one group, so all its readers receive a replayed record. Compaction and retention act on that record as
//! on any other.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use semel_client::{
    Cluster, DeadLetter, Error, Resource,
    v1::{self, AclOperation, AclResourceType, ErrorCode},
};
use semel_env::{Clock as _, RealClock};

use crate::dlq::{
    GROUP, GROUP_SUFFIX, Unverified, names::may, origin::TOPIC_NAME_BYTES_MAX, summary::KINDS_MAX,
};

/// The risks, and the notes, that a report lists.
const LINES_MAX: usize = 100;
/// Assumed for a topic whose settings the user may not read. It is short, because a lost record is worse than a changed timestamp.
const UNKNOWN_RETENTION_MS: i64 = 2 * 3_600_000;

/// What the checks of a replay have found.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// The letters that were left out because their source cannot be verified.
    pub unverified: Option<Unverified>,
    /// How many letters were left out because of `risks`. A forced replay leaves out none.
    pub withheld: i64,
    /// Who receives records again, and where records are overwritten.
    pub risks: BTreeSet<String>,
    /// What was not checked or was changed, and who reads a target that is not the source.
    pub notes: BTreeSet<String>,
}

pub(crate) struct TargetCheck<'a> {
    cluster: &'a Cluster,
    dead_letter_topic: &'a str,
    is_forced: bool,
    readers: BTreeMap<String, Arc<BTreeSet<TopicReader>>>,
    cleanups: BTreeMap<String, Cleanup>,
    pub(crate) report: Report,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum TopicReader {
    Group(String),
    Queue(String),
}

/// How a topic removes records.
#[derive(Clone, Copy, Default)]
struct Cleanup {
    is_compacted: bool,
    retention_ms: Option<i64>,
}

impl<'a> TargetCheck<'a> {
    pub(crate) fn new(cluster: &'a Cluster, dead_letter_topic: &'a str, is_forced: bool) -> Self {
        let (readers, cleanups, report) = Default::default();
        Self { cluster, dead_letter_topic, is_forced, readers, cleanups, report }
    }

    /// Whether the letter may go to `to`, or else to its source. One that may not is counted, and stops no other.
    pub(crate) async fn admits(&mut self, letter: &mut DeadLetter, to: Option<&str>) -> Result<bool, Error> {
        let target = to.unwrap_or(&letter.topic);
        let cleanup = self.cleanup(target).await?;
        let mut risks = self.repeats(letter, target).await?;
        if cleanup.is_compacted {
            risks.push(format!(
                "topic {target} is compacted, so a replayed record replaces any newer one with its key"
            ));
        }
        if target == self.dead_letter_topic {
            risks.push(format!(
                "topic {target} is the dead-letter topic, where a replayed record is no longer listed"
            ));
        }
        let is_withheld = !risks.is_empty() && !self.is_forced;
        self.report.risks.extend(risks.into_iter().take(LINES_MAX - self.report.risks.len()));
        if is_withheld {
            self.report.withheld += 1;
            return Ok(false);
        }
        // Retention goes by timestamps, so it could delete the record before anybody has read it.
        let oldest = cleanup.retention_ms.map(|retention_ms| RealClock::new().now().get() - retention_ms / 2);
        if letter.record.timestamp.take_if(|time| Some(time.get()) < oldest).is_some() {
            self.note(format!(
                "old records get the current time as their timestamp, so that topic {target} retains them"
            ));
        }
        Ok(true)
    }

    /// A line for each reader that has received the record from its source without failing, and would receive it from `target` too.
    async fn repeats(&mut self, letter: &DeadLetter, target: &str) -> Result<Vec<String>, Error> {
        // A producer's letter was never stored, so it is new to all readers.
        if letter.offset.is_none() {
            return Ok(Vec::new());
        }
        let (readers, source) = (self.readers(target).await?, &letter.topic);
        let of_source = self.readers(source).await?;
        if target != source {
            if readers.is_empty() {
                self.note(format!("found no group or queue that reads topic {target}"));
            }
            readers.iter().take(LINES_MAX).for_each(|one| self.note(format!("{one} reads topic {target}")));
        }
        let failed = letter.group.clone().map(TopicReader::Group);
        let others = readers.intersection(&of_source).filter(|one| Some(*one) != failed.as_ref());
        Ok(others
            .take(LINES_MAX)
            .map(|one| format!("{one} receives records of topic {source} again"))
            .collect())
    }

    /// The groups with offsets in a topic, and the queues over it.
    async fn readers(&mut self, topic: &str) -> Result<Arc<BTreeSet<TopicReader>>, Error> {
        if topic.len() > TOPIC_NAME_BYTES_MAX {
            return Ok(Arc::default());
        }
        if let Some(known) = self.readers.get(topic) {
            return Ok(known.clone());
        }
        // Only a rule for all groups matches this name. Queues have the rights of groups.
        if !may(self.cluster, AclOperation::Describe, AclResourceType::Group, "*").await? {
            self.note(
                "groups and queues that you may not describe were not checked, and may receive records again"
                    .to_owned(),
            );
        }
        let filter = v1::InspectGroupsRequest { topic: Some(topic.to_owned()), ..Default::default() };
        let groups =
            self.cluster.inspector().groups(filter).await?.groups.into_iter().map(|group| group.group_id);
        let groups = groups.filter(|id| id != GROUP && !id.ends_with(GROUP_SUFFIX)).map(TopicReader::Group);
        let queues = self.cluster.admin().describe_queues(Default::default()).await?;
        let queues = queues.queues.into_iter().filter(|queue| {
            queue.policy.as_ref().is_some_and(|policy| policy.topics.iter().any(|one| one == topic))
        });
        let readers = Arc::new(groups.chain(queues.map(|queue| TopicReader::Queue(queue.name))).collect());
        if self.readers.len() < KINDS_MAX {
            self.readers.insert(topic.to_owned(), Arc::clone(&readers));
        }
        Ok(readers)
    }

    async fn cleanup(&mut self, topic: &str) -> Result<Cleanup, Error> {
        if let Some(known) = self.cleanups.get(topic) {
            return Ok(*known);
        }
        let cleanup = if may(self.cluster, AclOperation::DescribeConfigs, AclResourceType::Topic, topic)
            .await?
        {
            match self.cluster.admin().describe_configs(&Resource::Topic(topic.to_owned())).await {
                // Writing to it reports that, with what was replayed until then.
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Cleanup::default(),
                settings => Cleanup::of(&settings?),
            }
        } else {
            self.note(format!(
                "without DESCRIBE_CONFIGS on topic {topic}, its compaction and retention were not checked"
            ));
            Cleanup { is_compacted: false, retention_ms: Some(UNKNOWN_RETENTION_MS) }
        };
        if self.cleanups.len() < KINDS_MAX {
            self.cleanups.insert(topic.to_owned(), cleanup);
        }
        Ok(cleanup)
    }

    fn note(&mut self, line: String) {
        if self.report.notes.len() < LINES_MAX {
            self.report.notes.insert(line);
        }
    }
}

impl Cleanup {
    fn of(settings: &[v1::describe_configs_response::Entry]) -> Self {
        let value = |name: &str| settings.iter().find(|one| one.name == name).map(|one| one.value.trim());
        let policy = value("cleanup.policy").unwrap_or("delete");
        let retention_ms = value("retention.ms").and_then(|millis| millis.parse().ok());
        Self {
            is_compacted: policy.contains("compact"),
            retention_ms: retention_ms.filter(|millis| *millis >= 0 && policy.contains("delete")),
        }
    }
}

impl fmt::Display for TopicReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(id) => write!(f, "group {id}"),
            Self::Queue(name) => write!(f, "queue {name}"),
        }
    }
}
