//! `semel backup restore-topic`. It writes as a client, so ACLs, quotas and replication apply to it as to any other.

pub(crate) mod committed;
mod copy;
mod settings;

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use indicatif::HumanBytes;
use semel_client::{Cluster, GroupPosition, Resource, v1};
use semel_env::{Entropy as _, RealEntropy};
use semel_metadata::{CoordinatorKind, Topic};
use semel_model::{Offset, PartitionIndex};
use semel_record::{Batches, Codec};
use serde_json::json;
use tokio::runtime::Handle;

use self::{
    copy::{Copied, Copier},
    settings::Settings,
};
use crate::{
    Terminal, TopicArgs,
    hold::Holder,
    plan::joined,
    report::{cut_json, time},
    source::{LoadedCut, SavedPartition, Source},
    store, workers,
    write::groups::GroupShard,
};

/// By group.
type Positions = BTreeMap<String, Vec<(PartitionIndex, Offset)>>;

struct TopicRestore<'a> {
    arguments: &'a TopicArgs,
    copier: Copier<'a>,
    partitions: Vec<SavedPartition>,
    settings: Settings,
    positions: Positions,
}

pub(crate) fn run(
    arguments: &TopicArgs,
    runtime: &Handle,
    cluster: &Cluster,
    terminal: &Terminal<'_>,
) -> Result<()> {
    let source = Source::only(Source::all(&arguments.store)?)?;
    let name = source.choose(&arguments.which, terminal)?;
    let holder = (!arguments.dry_run)
        .then(|| Holder::new(&source.bucket, name.number, &RealEntropy.uuid().to_string()));
    let result = source.load(name).and_then(|cut| {
        let restore = TopicRestore::prepare(arguments, &source, &cut, runtime, cluster)?;
        let records = (!arguments.dry_run).then(|| restore.carry_out(name.number)).transpose()?;
        restore.report(&cut, records, terminal);
        Ok(())
    });
    if !result.as_ref().is_err_and(store::is_failure) {
        holder.into_iter().flatten().for_each(Holder::release);
    }
    result
}

impl<'a> TopicRestore<'a> {
    /// Creates the topic, unless this is a dry run.
    fn prepare(
        arguments: &'a TopicArgs,
        source: &'a Source,
        cut: &LoadedCut,
        runtime: &'a Handle,
        cluster: &'a Cluster,
    ) -> Result<Self> {
        let topic = cut.topics().find(|topic| topic.name.as_str() == arguments.topic).with_context(|| {
            let (number, at) = (cut.cut.name.number, time(cut.cut.name.time));
            format!(
                "cut {number} of {at} has no topic {:?}: choose another cut with --at or --cut",
                arguments.topic
            )
        })?;
        ensure!(
            !topic.name.is_internal(),
            "{} belongs to the coordinators: add --groups when you restore a topic",
            topic.name
        );
        let partitions = cut.partitions_of(topic).collect::<Result<Vec<_>>>()?;
        source.check_present(&partitions)?;
        let positions = if arguments.groups { positions(source, cut, topic)? } else { Positions::new() };

        let had =
            topic.iter().map(|(_, state)| state.replicas.len().saturating_sub(state.removing_replicas.len()));
        let factor = arguments
            .replication_factor
            .map_or(had.fold(1, usize::max).min(cluster.brokers().len()), usize::from);
        let settings =
            Settings::new(&cut.image, topic, factor, codec(source, &partitions)?, arguments.keep_retention);
        let name = arguments.new_name.as_deref().unwrap_or(&arguments.topic);
        if arguments.resume {
            let count = runtime.block_on(cluster.admin().describe_topic(name))?.partitions.len();
            ensure!(
                count == partitions.len(),
                "{name} has {count} partitions, and the cut has {}",
                partitions.len()
            );
        } else {
            let new = v1::NewTopic {
                name: name.to_owned(),
                partitions: topic.partition_count(),
                replication_factor: factor.try_into()?,
                configs: settings.while_copying.clone().into_iter().collect(),
                assignments: Vec::new(),
            };
            runtime.block_on(cluster.admin().create_topic(new, arguments.dry_run)).map_err(|error| match error.code() {
                Some(v1::ErrorCode::TopicAlreadyExists) => anyhow!(
                    "topic {name} exists: choose another name with --as, or delete it first; if an interrupted restore has created \
                     it, add --resume with that run's --cut"
                ),
                _ => error.into(),
            })?;
        }
        let copier =
            Copier { source, runtime, cluster, topic: name, threads: partitions.len().min(workers::THREADS) };
        Ok(Self { arguments, copier, partitions, settings, positions })
    }

    /// Returns the number of records.
    fn carry_out(&self, cut: u64) -> Result<i64> {
        let Copier { runtime, cluster, topic, .. } = self.copier;
        store::warn(&format!(
            "Restoring {topic}. If this is interrupted, continue it with --cut {cut} --resume."
        ));
        let (bar, copied) =
            (workers::progress_bar(cut, self.bytes()), Mutex::new(BTreeMap::<PartitionIndex, Copied>::new()));
        workers::for_each(&self.partitions, |saved| {
            let asked =
                self.positions.values().flatten().filter(|(partition, _)| *partition == saved.id.partition);
            let done = self.copier.copy(saved, asked.map(|(_, offset)| *offset).collect());
            let done = done.with_context(|| format!("{topic}-{}", saved.id.partition))?;
            copied.lock().unwrap_or_else(PoisonError::into_inner).insert(saved.id.partition, done);
            bar.inc(saved.bytes());
            Ok(())
        })?;
        let (copied, mut refused) = (copied.into_inner().unwrap_or_else(PoisonError::into_inner), Vec::new());
        for (group, offsets) in &self.positions {
            let translate = |(partition, old): &(PartitionIndex, Offset)| {
                Some(GroupPosition::new(topic, *partition, *copied.get(partition)?.offsets.get(old)?))
            };
            let positions: Vec<_> = offsets.iter().filter_map(translate).collect();
            let committed = runtime.block_on(cluster.group(group).commit(&positions));
            refused.extend(committed.err().map(|error| format!("\n  {error}")));
        }
        // Before the settings, as compaction or retention would keep a further run from recognising the records.
        ensure!(
            refused.is_empty(),
            "the records are copied, but not all groups' offsets; stop those groups, and continue with --cut {cut} --resume:{}",
            refused.concat()
        );
        let (resource, changes) = (Resource::Topic(topic.to_owned()), self.settings.finish());
        runtime.block_on(cluster.admin().alter_configs(&resource, &changes, false))?;
        Ok(copied.values().map(|one| one.records).sum())
    }

    fn bytes(&self) -> u64 {
        self.partitions.iter().map(SavedPartition::bytes).sum()
    }

    fn notes(&self) -> Vec<String> {
        let topic = self.copier.topic;
        let mut notes = vec![
            "the topic is not consistent with other topics: what was derived from its later records is still there".to_owned(),
            "its records have new offsets, from 0, so offsets that are stored outside Semel do not apply".to_owned(),
        ];
        notes.extend(
            (!self.arguments.groups).then(|| "no group has offsets in it; --groups restores them".to_owned()),
        );
        notes.extend(
            self.settings
                .has_keys
                .then(|| "the idempotency keys of its records are not remembered".to_owned()),
        );
        notes.extend(self.settings.suspended_retention_ms.map(|limit| {
            format!("it grows until you run `semel topic alter {topic} --set retention.ms={limit}`")
        }));
        notes
    }

    /// `records` is `None` in a dry run.
    fn report(&self, cut: &LoadedCut, records: Option<i64>, terminal: &Terminal<'_>) {
        let (name, topic, partitions) = (cut.cut.name, self.copier.topic, self.partitions.len());
        if terminal.json {
            let mut all = cut_json(self.copier.source, name);
            for (key, value) in [
                ("restored", json!(records.is_some())),
                ("topic", json!(topic)),
                ("partitions", json!(partitions)),
                ("records", json!(records)),
                ("groups", self.positions.keys().map(String::as_str).collect()),
                ("suspended_retention_ms", json!(self.settings.suspended_retention_ms)),
                ("notes", json!(self.notes())),
            ] {
                all[key] = value;
            }
            return (terminal.print)(&format!("{all}\n"));
        }
        let mut lines =
            vec![format!("cut     {} of {}, {}", name.number, time(name.time), HumanBytes(self.bytes()))];
        if !self.positions.is_empty() {
            lines.push(format!("groups  {}", semel_input::escaped(&joined(self.positions.keys(), ", "))));
        }
        lines.extend(self.notes().iter().map(|note| format!("note: {note}")));
        lines.push(match records {
            Some(records) => {
                format!("Restored topic {topic} (partitions: {partitions}, records: {records}).")
            }
            None => {
                format!("Nothing was written. A restore would fill topic {topic} (partitions: {partitions}).")
            }
        });
        (terminal.print)(&(lines.join("\n") + "\n"));
    }
}

fn positions(source: &Source, cut: &LoadedCut, topic: &Topic) -> Result<Positions> {
    let mut positions = Positions::new();
    let shards = cut.image.topic_by_name(CoordinatorKind::Group.topic()).into_iter();
    for saved in shards.flat_map(|shards| cut.partitions_of(shards)) {
        let (mut shard, extents) = (GroupShard::new(), source.extents(&saved?)?);
        source.download(&extents, 1).try_for_each(|bytes| shard.replay(bytes?))?;
        for (group, partition, offset) in shard.offsets_in(topic.name.as_str()) {
            positions
                .entry(group)
                .or_default()
                .extend((offset >= Offset::ZERO).then_some((partition, offset)));
        }
    }
    positions.retain(|_, offsets| !offsets.is_empty());
    Ok(positions)
}

/// Of the first compressed batch among the newest of the largest partition.
fn codec(source: &Source, partitions: &[SavedPartition]) -> Result<Codec> {
    let Some(largest) = partitions.iter().max_by_key(|saved| saved.bytes()) else { return Ok(Codec::None) };
    let bytes = match (source.extents(largest)?.pop(), largest.tier.is_some()) {
        (Some(last), _) => source.download(&[last], 1).next().transpose()?,
        (None, true) => {
            let last = source
                .tiered_objects(largest)?
                .into_iter()
                .rfind(|(_, entry)| entry.kind == semel_tier::Kind::Batches);
            last.map(|(key, entry)| source.download_tiered(&key, &entry)).transpose()?
        }
        (None, false) => None,
    };
    let mut codecs =
        Batches::new(bytes.unwrap_or_default()).map_while(|batch| batch.ok()?.header.attributes.codec().ok());
    Ok(codecs.find(|codec| *codec != Codec::None).unwrap_or(Codec::None))
}
