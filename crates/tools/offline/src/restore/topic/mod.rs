//! `semel backup restore-topic`. It writes as a client, so ACLs, quotas and replication apply to it as to any other.

pub(crate) mod committed;
mod copy;
mod groups;
mod keys;
mod settings;

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use indicatif::HumanBytes;
use semel_bucket::backup::PartitionCopy;
use semel_client::{Cluster, Resource, v1};
use semel_metadata::Topic;
use semel_model::PartitionIndex;
use semel_record::{Batches, Codec};
use serde_json::json;
use tokio::runtime::Handle;

use self::{
    copy::{Copied, Copier},
    groups::Positions,
    keys::RememberedKeys,
    settings::Settings,
};
use crate::restore::{
    Terminal, TopicArgs,
    hold::{self, Holder},
    plan::{joined, replication_factor},
    report::{cut_json, time},
    source::{LoadedCut, SavedPartition, Source},
    store, workers,
};

struct TopicRestore<'a> {
    arguments: &'a TopicArgs,
    copier: Copier<'a>,
    partitions: Vec<SavedPartition>,
    settings: Settings,
    positions: Positions,
    keys: Option<RememberedKeys>,
}

pub(crate) fn run(
    arguments: &TopicArgs,
    runtime: &Handle,
    cluster: &Cluster,
    terminal: &Terminal<'_>,
) -> Result<()> {
    let source = Source::only(Source::all(&arguments.store)?)?;
    let name = source.choose(&arguments.which, terminal)?;
    let topic = arguments.new_name.as_ref().unwrap_or(&arguments.topic);
    let hold = || Holder::new(&source.bucket, name.number, &hold::on_this_host(topic));
    let holder = if arguments.dry_run { None } else { hold()? };
    let prepared = source
        .load(name)
        .and_then(|cut| Ok((TopicRestore::prepare(arguments, topic, &source, &cut, runtime, cluster)?, cut)));
    // The hold stays as long as there is something to resume.
    let (restore, cut) = match prepared {
        Ok(prepared) => prepared,
        Err(error) => {
            let may_resume =
                arguments.resume && (store::is_failure(&error) || error.is::<semel_client::Error>());
            holder.filter(|_| !may_resume).into_iter().for_each(Holder::release);
            return Err(error);
        }
    };
    let copied = match (!arguments.dry_run).then(|| restore.carry_out(name.number)).transpose() {
        Err(error) if holder.is_none() && source.has_expired(name).unwrap_or(false) => {
            bail!(
                "cut {} has expired meanwhile, as only keys that can write keep it during a restore: {error:#}",
                name.number
            )
        }
        copied => copied?,
    };
    holder.into_iter().for_each(Holder::release);
    restore.report(&cut, copied.as_ref(), terminal);
    Ok(())
}

impl<'a> TopicRestore<'a> {
    /// Creates the topic, unless this is a dry run.
    fn prepare(
        arguments: &'a TopicArgs,
        name: &'a str,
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
        ensure!(
            semel_metadata::queue::name_of(topic).is_none(),
            "{} is the state of a queue, which is restored only with the whole cluster",
            topic.name
        );
        let partitions = cut.partitions_of(topic).collect::<Result<Vec<_>>>()?;
        source.check_present(&partitions)?;
        let keys = RememberedKeys::find(source, cut, topic, &partitions)?;
        let mut positions =
            if arguments.groups { Positions::read(source, cut, topic, name)? } else { Positions::default() };
        // The first run may have ended before it created the topic.
        let resumes = arguments.resume
            && match runtime.block_on(cluster.admin().describe_topic(name)) {
                Err(error) if error.code() == Some(v1::ErrorCode::UnknownTopicOrPartition) => false,
                found => found.map(|_| true)?,
            };
        if resumes {
            runtime.block_on(positions.drop_committed(cluster))?;
        } else {
            runtime.block_on(check_no_queue_reads(cluster, name))?;
        }
        runtime.block_on(positions.check(cluster))?;

        let factor = arguments
            .replication_factor
            .map_or(replication_factor(topic).min(cluster.brokers().len()), usize::from);
        let settings =
            Settings::new(&cut.image, topic, factor, codec(source, &partitions)?, arguments.keep_retention);
        let copier = Copier {
            source,
            runtime,
            cluster,
            topic: name,
            topic_id: String::new(),
            threads: partitions.len().min(workers::THREADS),
        };
        let mut restore = Self { arguments, copier, partitions, settings, positions, keys };
        restore.copier.topic_id = runtime.block_on(restore.create(topic, factor, resumes))?;
        Ok(restore)
    }

    /// Returns the new topic's id.
    async fn create(&self, topic: &Topic, factor: usize, resumes: bool) -> Result<String> {
        let (name, admin) = (self.copier.topic, self.copier.cluster.admin());
        let resource = Resource::Topic(name.to_owned());
        if let Err(error) = admin.alter_configs(&resource, &self.settings.finish(), true).await
            && error.code() == Some(v1::ErrorCode::TopicAuthorizationFailed)
        {
            return Err(error.into());
        }
        // Brokers look for a resent key in its former partitions only if the topic has grown as the old one did.
        let former =
            self.keys.iter().flat_map(|keys| &keys.former_counts).filter(|_| !self.arguments.dry_run);
        let counts: Vec<_> = former.copied().chain([topic.partition_count()]).collect();
        let grow_from = async |had: i32| {
            for count in counts.iter().copied().filter(|count| *count > had) {
                admin
                    .create_partitions(v1::CreatePartitionsRequest {
                        topic: name.to_owned(),
                        count,
                        ..Default::default()
                    })
                    .await?;
            }
            anyhow::Ok(())
        };
        if resumes {
            let entries = admin.describe_configs(&resource).await?;
            let value_of = |name: &str| Some(entries.iter().find(|entry| entry.name == name)?.value.clone());
            let found = admin.describe_topic(name).await?;
            let count = found.partitions.len().try_into()?;
            ensure!(
                Settings::is_copying(value_of) && counts.contains(&count),
                "topic {name} is not one that an interrupted restore has left: choose another name with --as, and leave out --resume"
            );
            return grow_from(count).await.map(|()| found.topic_id);
        }
        let new = v1::NewTopic {
            name: name.to_owned(),
            partitions: counts[0],
            replication_factor: factor.try_into()?,
            configs: self.settings.while_copying.clone().into_iter().collect(),
            assignments: Vec::new(),
        };
        let created = admin.create_topic(new, self.arguments.dry_run).await.map_err(|error| match error.code() {
            Some(v1::ErrorCode::TopicAlreadyExists) => anyhow!(
                "topic {name} exists: choose another name with --as, or delete it first; if an interrupted restore has created it, add \
                 --resume with that run's --cut"
            ),
            _ => error.into(),
        })?;
        grow_from(counts[0]).await.map(|()| created.topic_id)
    }

    fn carry_out(&self, cut: u64) -> Result<BTreeMap<PartitionIndex, Copied>> {
        let Copier { runtime, cluster, topic, .. } = self.copier;
        store::warn(&format!(
            "Restoring {topic}. If this is interrupted, continue it with --cut {cut} --resume."
        ));
        let (bar, resource) = (workers::progress_bar(cut, self.bytes()), Resource::Topic(topic.to_owned()));
        let begun = self.partitions.iter().map(|saved| saved.id.partition);
        let copied: BTreeMap<_, _> =
            begun.map(|index| (index, Mutex::new(Copied::new(self.positions.offsets_in(index))))).collect();
        let copy_all = |remembers_keys: bool| {
            let result = workers::for_each(&self.partitions, |saved| {
                let (index, PartitionCopy { start, end, .. }) = (saved.id.partition, &saved.copy);
                let middle = self.keys.as_ref().map_or(*end, |keys| keys.starts[&index]);
                let range = if remembers_keys { middle..*end } else { *start..middle };
                let mut copied = copied[&index].lock().unwrap_or_else(PoisonError::into_inner);
                let done = self.copier.copy(saved, &range, remembers_keys, &mut copied);
                done.with_context(|| format!("{topic}-{index}"))?;
                bar.inc(if remembers_keys == self.keys.is_some() { saved.bytes() } else { 0 });
                Ok(())
            });
            self.copier.check_same_topic().and(result)
        };
        copy_all(false)?;
        if let Some(keys) = &self.keys {
            runtime.block_on(cluster.admin().alter_configs(
                &resource,
                std::slice::from_ref(&keys.switch),
                false,
            ))?;
            copy_all(true)?;
        }
        let unlocked =
            |(index, one): (_, Mutex<_>)| (index, one.into_inner().unwrap_or_else(PoisonError::into_inner));
        let copied = copied.into_iter().map(unlocked).collect();
        runtime.block_on(self.positions.commit(cluster, &copied))?;
        // Last, as compaction or retention would keep a further run from recognising the records.
        runtime.block_on(cluster.admin().alter_configs(&resource, &self.settings.finish(), false))?;
        Ok(copied)
    }

    fn bytes(&self) -> u64 {
        self.partitions.iter().map(SavedPartition::bytes).sum()
    }

    fn notes(&self, copied: &BTreeMap<PartitionIndex, Copied>) -> Vec<String> {
        let topic = self.copier.topic;
        let mut notes = vec![
            "the topic is not consistent with other topics: what was derived from its later records is still there".to_owned(),
            "its records have new offsets, from 0, so offsets that are stored outside Semel do not apply".to_owned(),
        ];
        notes.extend(
            (!self.arguments.groups).then(|| "no group has offsets in it; --groups restores them".to_owned()),
        );
        notes.extend(
            self.keys.as_ref().is_some_and(|keys| keys.lacks_records).then(|| {
                "it remembers the idempotency keys of its records, but not of those that compaction or retention had removed: do not send those again".to_owned()
            }),
        );
        notes.extend(self.keys.as_ref().is_some_and(|keys| !keys.former_counts.is_empty()).then(|| {
            "partitions were added shortly before the cut: the keys from before that are found for one idempotency window from the start of the restore".to_owned()
        }));
        notes.extend(self.positions.share_notes(copied));
        if self.settings.validates_schemas && topic != self.arguments.topic {
            notes.push(format!(
                "it validates schemas, so new records may need the subjects {topic}-key and {topic}-value"
            ));
        }
        let limits =
            joined(self.settings.suspended.iter().map(|(name, limit)| format!("--set {name}={limit}")), " ");
        notes.extend(
            (!limits.is_empty())
                .then(|| format!("it grows until you run `semel topic alter {topic} {limits}`")),
        );
        notes
    }

    /// `copied` is `None` in a dry run.
    fn report(
        &self,
        cut: &LoadedCut,
        copied: Option<&BTreeMap<PartitionIndex, Copied>>,
        terminal: &Terminal<'_>,
    ) {
        let (name, topic, partitions) = (cut.cut.name, self.copier.topic, self.partitions.len());
        let records = copied.map(|copied| copied.values().map(|one| one.records).sum::<i64>());
        let (notes, groups) = (self.notes(copied.unwrap_or(&BTreeMap::new())), &self.positions.committed);
        if terminal.json {
            let mut all = cut_json(self.copier.source, name);
            for (key, value) in [
                ("restored", json!(records.is_some())),
                ("topic", json!(topic)),
                ("partitions", json!(partitions)),
                ("records", json!(records)),
                ("groups", groups.keys().map(String::as_str).collect()),
                ("suspended_retention_ms", json!(self.settings.suspended.get("retention.ms"))),
                ("suspended_retention_bytes", json!(self.settings.suspended.get("retention.bytes"))),
                ("notes", json!(notes)),
            ] {
                all[key] = value;
            }
            return (terminal.print)(&format!("{all}\n"));
        }
        let mut lines =
            vec![format!("cut     {} of {}, {}", name.number, time(name.time), HumanBytes(self.bytes()))];
        if !groups.is_empty() {
            lines.push(format!("groups  {}", semel_model::input::escaped(&joined(groups.keys(), ", "))));
        }
        lines.extend(notes.iter().map(|note| format!("note: {note}")));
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

/// A queue knows its finished jobs by their offsets, and the restored records get new ones.
async fn check_no_queue_reads(cluster: &Cluster, topic: &str) -> Result<()> {
    let queues = cluster.admin().describe_queues(Default::default()).await?.queues;
    for queue in queues {
        ensure!(
            !queue.policy.is_some_and(|policy| policy.topics.iter().any(|one| one == topic)),
            "queue {0} reads topic {topic}, and would run all the restored records as new jobs: choose another name with --as, or \
             first run `semel queue delete {0}`",
            queue.name
        );
    }
    Ok(())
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
                .rfind(|(_, entry)| entry.kind == semel_object_storage::tier::Kind::Batches);
            last.map(|(key, entry)| source.download_tiered(&key, &entry)).transpose()?
        }
        (None, false) => None,
    };
    let mut codecs =
        Batches::new(bytes.unwrap_or_default()).map_while(|batch| batch.ok()?.header.attributes.codec().ok());
    Ok(codecs.find(|codec| *codec != Codec::None).unwrap_or(Codec::None))
}
