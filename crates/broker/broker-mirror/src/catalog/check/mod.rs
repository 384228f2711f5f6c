//! The check of a source before a mirror is created. It changes nothing.

mod applications;
mod data;
mod security;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::join_all};
use semel_kafka_wire::{ApiKey, ErrorCode};
use semel_metadata::{
    ClusterImage, Configs,
    mirror::{MirrorSpec, MirroredTopic},
};
use semel_mirror::catalog::{
    findings::{
        Findings,
        Severity::{Blocker, Note, Warning},
    },
    selection::{Selection, hint},
    settings::translate,
};
use semel_proto::mirror_v1::{CheckSourceResponse, Finding, finding::Severity};

use super::{
    BATCH, Side, broker_settings,
    coordinators::Coordinators,
    metadata_of, newest,
    topics::{BROKER, TOPIC, describe, described, is_of_other_wave, replication_factor, topic_defaults},
};
use crate::{
    kafka_client::{Cluster, Metadata},
    node::Node,
};

/// Other products have no Kafka version, so a source is judged by the requests that it supports.
const REQUIRED: [(ApiKey, i16); 7] = [
    (ApiKey::Fetch, 5),
    (ApiKey::ListOffsets, 2),
    (ApiKey::Metadata, 4),
    (ApiKey::OffsetFetch, 2),
    (ApiKey::FindCoordinator, 1),
    (ApiKey::ListGroups, 0),
    (ApiKey::DescribeConfigs, 1),
];
/// What a source without one of these cannot tell.
const WANTED: [(ApiKey, i16, &str); 3] = [
    (ApiKey::Fetch, 10, "it cannot serve topics that are compressed with zstd"),
    (ApiKey::Metadata, 7, "it reports no leader epochs, so a cutover cannot see a change of its leaders"),
    (
        ApiKey::OffsetFetch,
        7,
        "it does not report offsets that are in an open transaction, so stop such applications before the cutover",
    ),
];
/// For the parts that the check can do without.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(15);
const LACKS_READ: &str = "the mirror's user lacks READ on these topics";

struct Check<'a> {
    node: &'a Node,
    cluster: &'a Cluster,
    spec: &'a MirrorSpec,
    selection: &'a Selection,
    image: Arc<ClusterImage>,
    metadata: &'a Metadata,
    /// Those that would be copied.
    topics: BTreeSet<&'a str>,
}

/// The topics of the mirror `name` are no conflict. Errors: the source cannot be reached.
pub(crate) async fn check(
    node: &Node,
    cluster: &Cluster,
    name: Option<&str>,
    spec: &MirrorSpec,
) -> Result<CheckSourceResponse, String> {
    let (selection, mut found, mut missing) = (Selection::of(spec)?, Findings::default(), Vec::new());
    for (key, version) in REQUIRED {
        if newest(cluster, key).await? < Some(version) {
            missing.push(format!("{key} v{version}"));
        }
    }
    let mut response = CheckSourceResponse::default();
    if missing.is_empty() {
        let metadata = metadata_of(cluster, None).await?;
        let image = node.image();
        let selected =
            metadata.topics.iter().filter(|(name, topic)| !topic.is_internal && selection.has_topic(name));
        let (taken, topics): (BTreeSet<_>, BTreeSet<_>) = selected
            .map(|(topic, _)| topic.as_str())
            .partition(|topic| is_of_other_wave(&image, name, &metadata, topic));
        response.source_cluster_id.clone_from(&metadata.cluster_id);
        response.topics = topics
            .iter()
            .map(|&name| (name.to_owned(), metadata.topics[name].partitions.len() as i32))
            .collect();
        let check = Check { node, cluster, spec, selection: &selection, image, metadata: &metadata, topics };
        found = Box::pin(check.run(name)).await?;
        found.about(
            Note,
            "other_waves",
            "these topics belong to another mirror or have already moved, and are left out",
            taken,
        );
        for (key, version, consequence) in WANTED {
            if newest(cluster, key).await? < Some(version) {
                found.add(
                    Warning,
                    "source_limited",
                    &format!("the source lacks {key} v{version}: {consequence}"),
                );
            }
        }
    }
    // The file was just used to connect, and the next connection reports it if it has become unreadable.
    if cluster.logs_in_anywhere().await.unwrap_or(false) {
        found.add(
            Warning,
            "credentials_unrestricted",
            "the credentials file has no bootstrap.servers, so anyone who may check or create a mirror can send its login \
             to another server: list the source's addresses there",
        );
    }
    found.about(Blocker, "source_too_old", "the source lacks these requests, which a mirror needs", missing);
    response.findings.extend(found.finish().map(|(severity, kind, message)| {
        let severity = match severity {
            Blocker => Severity::Blocker,
            Warning => Severity::Warning,
            Note => Severity::Note,
        };
        Finding { severity: severity.into(), kind: kind.to_owned(), message }
    }));
    Ok(response)
}

impl Check<'_> {
    async fn run(&self, mirror: Option<&str>) -> Result<Findings, String> {
        let mut found = Findings::default();
        if self.image.cluster_id() == Some(&self.metadata.cluster_id) {
            found.add(
                Blocker,
                "same_cluster",
                "the source has this cluster's id: a cluster cannot mirror itself",
            );
            return Ok(found);
        }
        self.names(mirror, &mut found);
        if self.topics.is_empty() {
            return Ok(found);
        }
        self.replication(&mut found);
        self.topic_settings(&mut found).await?;
        self.acls(&mut found).await;
        let parts = [
            ("the rights of the mirror's user", self.rights().boxed()),
            ("the message format", self.sample().boxed()),
            ("disk space", self.disk().boxed()),
            ("broker settings", self.broker().boxed()),
            ("groups", self.groups().boxed()),
            ("transactions", self.transactions().boxed()),
            ("hanging transactions", self.hanging().boxed()),
            ("SCRAM users", self.users().boxed()),
            ("quotas", self.quotas().boxed()),
        ];
        let (subjects, calls): (Vec<_>, Vec<_>) = parts
            .into_iter()
            .map(|(what, part)| (what, tokio::time::timeout(OPTIONAL_TIMEOUT, part)))
            .unzip();
        let results = join_all(calls).await;
        for (what, result) in subjects.into_iter().zip(results) {
            match result.unwrap_or_else(|_| Err("the source did not respond in time".to_owned())) {
                Ok(more) => found.merge(more),
                Err(why) => found.about(Note, "not_checked", &format!("not checked ({why})"), [what]),
            }
        }
        Ok(found)
    }

    fn source(&self) -> Coordinators<'_> {
        Coordinators { node: self.node, cluster: self.cluster, side: Side::Source }
    }

    fn names(&self, mirror: Option<&str>, found: &mut Findings) {
        let visible = self
            .metadata
            .topics
            .iter()
            .filter(|(_, topic)| !topic.is_internal)
            .map(|(name, _)| name.as_str());
        if self.topics.is_empty() {
            let (count, hint) = (visible.clone().count(), hint(&self.spec.topics));
            found.add(Blocker, "no_topics", &format!("the topic pattern matches no whole name of a topic that has yet to move at the source, where the mirror's user can see {count}{hint}"));
        }
        let reserved =
            visible.filter(|name| self.selection.matches_topic(name) && !self.selection.has_topic(name));
        found.about(Note, "reserved_topics", "these topics belong to the source's own services, and are copied only if the pattern spells out their names", reserved);
        let queues = self
            .metadata
            .topics
            .keys()
            .filter_map(|name| name.as_str().strip_prefix(semel_metadata::queue::PREFIX));
        found.about(Warning, "queues", "these work queues stay at the source with their unfinished jobs, so drain them before the cutover, and after it create them here with --skip-existing", queues);
        let conflicts = self.topics.iter().filter(|&&name| {
            let id = self.metadata.topics[name].id;
            let is_copy = |copy: &MirroredTopic| match copy.mirror.as_deref() {
                Some(of) => Some(of) == mirror,
                // A new mirror adopts a copy that was restored from the trash.
                None => copy.cut_offsets.is_empty() && copy.source_id == id && !id.is_zero(),
            };
            self.image
                .topic_by_name(name)
                .is_some_and(|here| !self.image.mirrored(here.id).is_some_and(is_copy))
        });
        found.about(
            Blocker,
            "topic_exists",
            "these topics already exist in this cluster, so delete them or change the pattern",
            conflicts,
        );
    }

    fn replicas(&self, topic: &str) -> i32 {
        replication_factor(&self.image, self.spec, &self.metadata.topics[topic])
    }

    fn replication(&self, found: &mut Findings) {
        let (wanted, brokers) = (self.spec.replication_factor, self.image.brokers().count() as i32);
        if wanted > brokers {
            found.add(Blocker, "replication_factor", &format!("the replication factor of {wanted} is above the number of brokers in this cluster, which is {brokers}"));
        } else if wanted == 0 {
            let fewer =
                self.topics.iter().filter(|&&name| self.metadata.topics[name].replication_factor > brokers);
            found.about(Warning, "fewer_replicas", &format!("this cluster has too few brokers, so the replication factor falls to {brokers} for these topics"), fewer);
        }
    }

    async fn topic_settings(&self, found: &mut Findings) -> Result<(), String> {
        let (names, defaults, here) =
            (Vec::from_iter(self.topics.clone()), topic_defaults(self.node), broker_settings(self.node));
        for names in names.chunks(BATCH) {
            let results = describe(self.cluster, self.metadata, TOPIC, names).await?;
            for (&name, entries) in names.iter().zip(results) {
                match entries.as_deref().map(described) {
                    Ok(source) => match translate(&source, &defaults, self.replicas(name), &Configs::new()) {
                        Ok(translated) => found.review_topic(name, &source, &translated.deviations, &here),
                        Err(why) => found.about(
                            Blocker,
                            "settings_unreadable",
                            &format!("{why} for these topics"),
                            [name],
                        ),
                    },
                    Err(ErrorCode::TopicAuthorizationFailed) => {
                        found.about(
                            Blocker,
                            "missing_right",
                            "the mirror's user lacks DESCRIBE_CONFIGS on these topics",
                            [name],
                        );
                    }
                    Err(code) => {
                        let severity = if code.retriable() { Warning } else { Blocker };
                        found.about(
                            severity,
                            "settings_unreadable",
                            &format!("DescribeConfigs failed with {code} for these topics"),
                            [name],
                        );
                    }
                }
            }
        }
        Ok(())
    }

    async fn broker(&self) -> Result<Findings, String> {
        let id = self.metadata.brokers.iter().min().map(i32::to_string).unwrap_or_default();
        let mut found = Findings::default();
        for entries in describe(self.cluster, self.metadata, BROKER, &[&id]).await? {
            let entries = entries.map_err(|code| refused(code, "DESCRIBE_CONFIGS"))?;
            found.review_broker(&described(&entries), &broker_settings(self.node));
        }
        Ok(found)
    }
}

/// Why a request that needs `right` on the cluster has failed.
fn refused(code: ErrorCode, right: &str) -> String {
    match code {
        ErrorCode::ClusterAuthorizationFailed => format!("the mirror's user lacks {right} on the cluster"),
        code => code.to_string(),
    }
}
