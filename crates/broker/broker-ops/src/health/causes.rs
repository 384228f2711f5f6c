//! Decides the causes of ill health from the facts of one check. Pure: no clock, socket or disk.

mod links;
mod logins;
mod mirrors;
pub(crate) mod object_storage;
mod queues;
mod recoveries;
#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::Arc,
    time::Duration,
};

use semel_broker_replicas::{SLOW_OPERATION, schemas::REGISTRY_UNAVAILABLE};
use semel_metadata::{
    Broker, ClusterImage, CoordinatorId, CoordinatorKind, Partition,
    health::{HealthSubject, role_name},
    replication,
};
use semel_model::{BrokerId, ControllerId, Timestamp};
use semel_proto::{
    internal::v1::{
        DescribeQuorumResponse, NameSample, ProbeBrokerResponse, ProbeProcessResponse, ProbeShardsResponse,
        probe_broker_response::{Directory, Faults, WaitingLetters},
    },
    jobs_v1,
    v1::{self, ControllerState},
};
use semel_rsm::shard::route::Owner;

use crate::health::{
    kind::{self, Kind},
    sample::sample,
};

/// In milliseconds: a disk operation that takes this long is slow …
const SLOW_MS: u64 = SLOW_OPERATION.as_secs() * 1000;
/// … and one that has not returned after this has stalled.
const STALLED_MS: u64 = 10_000;
/// A disk with less free space does not take a batch of the default maximum size.
const FULL_BYTES: u64 = 1 << 20;
/// A controller that lacks more metadata records than this is out of sync.
const CONTROLLER_LAG_MAX: u64 = 10_000;

/// A node's response, or why there is none.
pub(crate) type Probed<T> = Result<T, v1::Error>;

/// What one check found. A node that is missing from a map was not probed.
pub(crate) struct Facts {
    /// The broker that probed.
    pub(super) me: BrokerId,
    pub(super) now: Timestamp,
    pub(super) image: Arc<ClusterImage>,
    /// By address: the metadata's and the configured ones.
    pub(super) quorum: BTreeMap<String, Probed<DescribeQuorumResponse>>,
    /// The controllers that had appended records, and committed none while they were watched.
    pub(super) stalled_controllers: BTreeSet<u64>,
    pub(super) shards: BTreeMap<CoordinatorId, Probed<ProbeShardsResponse>>,
    /// By address.
    pub(super) processes: BTreeMap<String, Probed<ProbeProcessResponse>>,
    pub(super) brokers: BTreeMap<BrokerId, Probed<ProbeBrokerResponse>>,
    /// By producer id.
    pub(super) transactional_ids: BTreeMap<i64, String>,
    /// `semel.open.listeners`.
    pub(super) intended_open: Vec<String>,
    /// The work queues whose owners were probed, as those describe them.
    pub(super) queues: Vec<jobs_v1::Queue>,
    /// The queues whose owners have long failed to serve them.
    pub(super) overdue_queues: BTreeSet<String>,
}

impl Facts {
    /// The nodes' names by their addresses.
    fn nodes(&self) -> BTreeMap<&str, HealthSubject<'_>> {
        let image = &self.image;
        // One name for a process that has several roles: the last.
        let mut nodes = BTreeMap::new();
        for role in CoordinatorKind::ALL {
            let addresses = image.coordinators(role).map(|one| &*one.grpc_address);
            nodes.extend(addresses.map(|address| (address, HealthSubject::Coordinator(role, Some(address)))));
        }
        nodes.extend(image.controllers().map(|one| (&*one.grpc_address, HealthSubject::Controller(one.id))));
        nodes.extend(image.brokers().map(|one| (&*one.grpc_address, HealthSubject::Broker(one.id))));
        nodes
    }
}

/// The thresholds that a request may set.
pub(crate) struct Thresholds {
    transaction_age_ms: u64,
    certificate_validity_ms: u64,
    free_disk_percent: u32,
}

impl From<v1::CheckHealthRequest> for Thresholds {
    fn from(request: v1::CheckHealthRequest) -> Self {
        Self {
            transaction_age_ms: request.max_transaction_age_ms.unwrap_or(5 * 60_000),
            certificate_validity_ms: request.min_certificate_validity_ms.unwrap_or(7 * 86_400_000),
            free_disk_percent: request.min_free_disk_percent.unwrap_or(15),
        }
    }
}

/// Every cause of ill health, the critical ones first, and each controller's state.
pub(crate) fn diagnose(facts: &Facts, thresholds: &Thresholds) -> v1::CheckHealthResponse {
    let mut diagnosis = Diagnosis { facts, thresholds, causes: Vec::new() };
    let controllers = diagnosis.controllers();
    facts.image.brokers().for_each(|broker| diagnosis.broker(broker));
    diagnosis.links();
    diagnosis.partitions();
    diagnosis.unreplicated_topics();
    diagnosis.recoveries();
    CoordinatorKind::ALL.into_iter().for_each(|kind| diagnosis.coordinators(kind));
    diagnosis.queues();
    diagnosis.mirrors();
    diagnosis.certificates();
    diagnosis.open_listeners();
    let mut causes = diagnosis.causes;
    causes.sort_by_key(|cause| Reverse(cause.severity));
    v1::CheckHealthResponse { causes, broker_id: facts.me.get(), controllers }
}

struct Diagnosis<'a> {
    facts: &'a Facts,
    thresholds: &'a Thresholds,
    causes: Vec<v1::HealthCause>,
}

impl Diagnosis<'_> {
    fn add(&mut self, kind: Kind, subject: impl Display, message: String, affected: Option<NameSample>) {
        self.causes.push(cause(kind, subject, message, affected));
    }

    /// A cause that is there only if it affects something.
    fn add_if_any(&mut self, kind: Kind, subject: impl Display, message: &str, affected: Option<NameSample>) {
        if affected.as_ref().is_some_and(|affected| affected.count > 0) {
            self.add(kind, subject, message.to_owned(), affected);
        }
    }

    fn unreplicated_topics(&mut self) {
        let topics = sample(replication::unreplicated(&self.facts.image), |topic| topic.name.to_string());
        let message =
            "topics have one replica although there are several brokers, and are lost with one disk";
        self.add_if_any(kind::TOPICS_UNREPLICATED, HealthSubject::Cluster, message, Some(topics));
    }

    fn controllers(&mut self) -> Vec<v1::ControllerHealth> {
        let Facts { image, quorum, .. } = self.facts;
        let is_ours = |one: &&DescribeQuorumResponse| {
            one.cluster_id.is_empty() || Some(one.cluster_id.as_str()) == image.cluster_id()
        };
        let responses = || quorum.values().flatten().filter(is_ours);
        // Only a controller's word about itself counts: a follower names a dead leader until its election timeout.
        let leader = responses()
            .filter(|one| one.leader_id == one.controller_id)
            .max_by_key(|one| one.controller_epoch);
        let members: Vec<(u64, &str, bool)> = match leader {
            Some(leader) => {
                let voters = leader.voters.iter().map(|one| (one.id, one.grpc_address.as_str(), true));
                voters
                    .chain(leader.observers.iter().map(|one| (one.id, one.grpc_address.as_str(), false)))
                    .collect()
            }
            None => image.controllers().map(|one| (one.id.0, &*one.grpc_address, one.is_voter)).collect(),
        };
        // A majority that follows one leader is a quorum, also if this broker cannot reach that leader. If it is dead, they elect another.
        let voter_ids = || members.iter().filter(|(.., is_voter)| *is_voter).map(|(id, ..)| *id);
        let follows = |voter, id| {
            responses().any(|one| (one.controller_id, one.leader_id) == (voter, id) && !one.refilling)
        };
        let voters = voter_ids().count();
        let is_followed =
            voter_ids().any(|id| voter_ids().filter(|voter| follows(*voter, id)).count() > voters / 2);
        let (mut states, mut unavailable) = (Vec::new(), Vec::new());
        for (id, address, is_voter) in members {
            let subject = HealthSubject::Controller(ControllerId(id));
            let state = match responses().find(|one| one.controller_id == id) {
                Some(response) => self.controller(subject, response, leader, is_followed),
                None => {
                    let why = match quorum.get(address) {
                        Some(Err(error)) => &error.message,
                        Some(Ok(_)) => "another controller responds there",
                        None => "it is not in this broker's metadata yet",
                    };
                    self.add(
                        kind::CONTROLLER_UNREACHABLE,
                        subject,
                        format!("unreachable at {address}: {why}"),
                        None,
                    );
                    ControllerState::Unreachable
                }
            };
            if is_voter && matches!(state, ControllerState::Unreachable | ControllerState::Refilling) {
                unavailable.push(subject);
            }
            states.push(v1::ControllerHealth { id, state: state.into() });
        }
        if leader.is_none() && !is_followed {
            let could_elect = voters - unavailable.len() > voters / 2;
            let finding = if could_elect {
                "the controllers have not elected a leader"
            } else {
                "there is no controller quorum"
            };
            let message = format!(
                "{finding}: {} of {voters} voters can vote, as seen from broker {}, and the quorum is {}; partition leaders keep \
                 serving, but failed brokers are not replaced and metadata cannot change",
                voters - unavailable.len(),
                self.facts.me,
                voters / 2 + 1,
            );
            self.add(
                kind::NO_QUORUM,
                HealthSubject::Cluster,
                message,
                Some(sample(unavailable, |one| one.to_string())),
            );
        }
        states
    }

    fn controller(
        &mut self,
        subject: HealthSubject<'_>,
        own: &DescribeQuorumResponse,
        leader: Option<&DescribeQuorumResponse>,
        is_followed: bool,
    ) -> ControllerState {
        if own.disk_full {
            let message =
                "the disk is full; the controller is using its reserved space, and stops when that runs out";
            let remedy = "grow the volume, or remove other files from it; no restart is needed";
            self.add(Kind { remedy, ..kind::DISK_FULL }, subject, message.to_owned(), None);
        }
        if own.refilling {
            let message = "its log is new or was lost; it does not vote until it has copied the log from the other controllers";
            self.add(kind::CONTROLLER_REFILLING, subject, message.to_owned(), None);
            return ControllerState::Refilling;
        }
        let Some(leader) = leader else {
            let follows = is_followed && own.leader_id != 0;
            return if follows { ControllerState::Follower } else { ControllerState::Leaderless };
        };
        if own.controller_id == leader.controller_id {
            if self.facts.stalled_controllers.contains(&own.controller_id) {
                let message = "it is the leader, but a majority does not store its records: failed brokers are not replaced and metadata cannot change";
                self.add(kind::QUORUM_STALLED, subject, message.to_owned(), None);
            }
            return ControllerState::Leader;
        }
        if own.leader_id != leader.controller_id {
            let message =
                format!("it is running, but does not follow the leader, controller {}", leader.controller_id);
            self.add(kind::CONTROLLER_OUT_OF_SYNC, subject, message, None);
            return ControllerState::Leaderless;
        }
        let behind = leader.committed_index.saturating_sub(own.committed_index);
        if behind > CONTROLLER_LAG_MAX {
            let message = format!("it is {behind} metadata records behind the leader");
            self.add(kind::CONTROLLER_OUT_OF_SYNC, subject, message, None);
        }
        ControllerState::Follower
    }

    fn broker(&mut self, broker: &Broker) {
        let (subject, probed) = (HealthSubject::Broker(broker.id), self.facts.brokers.get(&broker.id));
        let unreachable = probed
            .and_then(|probed| probed.as_ref().err())
            .map(|error| format!("unreachable at {}: {}", broker.grpc_address, error.message));
        if broker.fenced {
            let detail = unreachable.map(|why| format!("; {why}")).unwrap_or_default();
            let hosted = self.partitions_where(|one| one.replicas.contains(&broker.id));
            let message =
                format!("fenced by the controllers: it leads no partition and serves no client{detail}");
            self.add(kind::BROKER_FENCED, subject, message, hosted);
        } else if let Some(why) = unreachable {
            let led = self.partitions_where(|one| one.leader == Some(broker.id));
            // The isolation explains it, and clients do not depend on this link.
            let image = &self.facts.image;
            if image.is_isolated(self.facts.me)
                || image.is_isolated(broker.id) && led.as_ref().is_none_or(|led| led.count == 0)
            {
                return;
            }
            let message = format!("{why}; it is not fenced, so the partitions that it leads have not moved");
            self.add(kind::BROKER_UNREACHABLE, subject, message, led);
        }
        let Some(Ok(report)) = probed else { return };
        if !report.metadata_error.is_empty() {
            self.add(kind::METADATA_REFUSED, subject, report.metadata_error.clone(), None);
        }
        if !broker.fenced {
            self.replicas(subject, broker.id, report);
            self.object_storage(subject, report);
        }
        let message = "partitions that it leads have fewer in-sync replicas than min.insync.replicas, and refuse acks=all";
        self.add_if_any(kind::PARTITIONS_UNDER_MIN_ISR, subject, message, report.under_min_isr.clone());
        for (kind, finding, faults) in [
            (kind::RETENTION_HELD, "partitions keep unread records beyond their retention", &report.held),
            (kind::QUEUE_BACKLOG_FILLS_DISK, "partitions refuse writes", &report.backlogged),
            (
                kind::RETENTION_HOLD_GIVEN_UP,
                "a disk was running out of space, so expired records were deleted before a group read them",
                &report.given_up,
            ),
        ] {
            if let Some(Faults { partitions, reason }) = faults {
                self.add(kind, subject, format!("{finding}; {reason}"), partitions.clone());
            }
        }
        for directory in &report.directories {
            self.directory(&format!("{subject} {}", directory.path), directory);
        }
        for WaitingLetters { group, partitions, records, reason } in &report.waiting_letters {
            let message = format!(
                "dead-letter records cannot be written, and delivery stops when a partition reaches its limit of in-flight records ({records} waiting): {reason}"
            );
            let subject = subject.share_group(group);
            self.add(kind::DEAD_LETTERS_WAIT, subject, message, partitions.clone());
        }
        let age_max = self.thresholds.transaction_age_ms;
        for open in report.transactions.iter().filter(|open| open.age_ms >= age_max) {
            let is_copy = self.is_copy(&open.partition);
            let id = self.facts.transactional_ids.get(&open.producer_id).filter(|_| !is_copy);
            let remedy = match is_copy {
                true => {
                    "the transaction belongs to a mirror's source, and ends here when its marker is copied; check its producer there, and the mirror: semel mirror list"
                }
                false => kind::TRANSACTION_OPEN_TOO_LONG.remedy,
            };
            let message = format!(
                "the transaction{} of producer {} has held the last stable offset at {} for {}; read_committed consumers wait \
                 with {} offsets behind it",
                id.map(|id| format!(" {id:?}")).unwrap_or_default(),
                open.producer_id,
                open.first_offset,
                span(open.age_ms),
                open.blocked_offsets,
            );
            self.add(Kind { remedy, ..kind::TRANSACTION_OPEN_TOO_LONG }, &open.partition, message, None);
        }
    }

    /// What a broker that is in service has observed of its replicas.
    fn replicas(&mut self, subject: HealthSubject<'_>, broker: BrokerId, report: &ProbeBrokerResponse) {
        if report.metadata_stale && report.metadata_error.is_empty() {
            let message =
                "it has not applied the latest metadata, so it may not serve the partitions assigned to it";
            self.add(kind::METADATA_STALE, subject, message.to_owned(), None);
        }
        let mut limits = Vec::new();
        for refusal in &report.refusals {
            match refusal.split_once(": ") {
                Some((REGISTRY_UNAVAILABLE, why)) => {
                    let message = format!("it refuses writes that it cannot validate: {why}");
                    self.add(kind::SCHEMA_REGISTRY_UNAVAILABLE, subject, message, None);
                }
                _ => limits.push(refusal.as_str()),
            }
        }
        if !limits.is_empty() {
            self.add(kind::CLIENTS_REFUSED, subject, limits.join("; "), None);
        }
        for (kind, what, faults) in [
            (
                kind::PARTITIONS_NOT_SERVED,
                "partitions that it leads refuse writes or reads",
                &report.unserved,
            ),
            (
                kind::PARTITIONS_STALLED,
                "appends are not committed, so producers and consumers wait",
                &report.stalled,
            ),
            (
                kind::REPLICATION_FAILING,
                "followers repeatedly fail to replicate from their leaders",
                &report.failing_followers,
            ),
            (
                kind::REASSIGNMENT_STALLED,
                "replicas that a reassignment adds make no progress",
                &report.stalled_copies,
            ),
        ] {
            if let Some(Faults { partitions, reason }) = faults {
                self.add(kind, subject, format!("{what}; {reason}"), partitions.clone());
            }
        }
        let image = &self.facts.image;
        let offline = image
            .offline_replicas_of(broker)
            .filter_map(|id| Some((&image.topic(id.topic)?.name, id.partition)));
        let offline = sample(offline, |(topic, index)| format!("{topic}-{index}"));
        let message = "replicas are marked offline: they cannot be leaders or join the ISR";
        self.add_if_any(kind::REPLICAS_OFFLINE, subject, message, Some(offline));
    }

    fn directory(&mut self, subject: &str, directory: &Directory) {
        let Directory { total_bytes, usable_bytes, pending_ms, slowest_ms, logs_set_aside, .. } = *directory;
        let percent = u128::from(self.thresholds.free_disk_percent);
        let mut add = |kind, message| self.add(kind, subject, message, directory.replicas.clone());
        if !directory.failure.is_empty() {
            return add(kind::DISK_FAILED, format!("the log directory has failed: {}", directory.failure));
        }
        let free = format!("{} of {} MiB are free", usable_bytes >> 20, total_bytes >> 20);
        if directory.refuses_writes || (total_bytes > 0 && usable_bytes < FULL_BYTES) {
            add(kind::DISK_FULL, format!("the disk is full and refuses appends: {free}"));
        } else if u128::from(usable_bytes) * 100 < u128::from(total_bytes) * percent {
            add(kind::DISK_NEARLY_FULL, format!("{free}, less than {percent} %"));
        }
        if pending_ms >= SLOW_MS {
            let kind = if pending_ms >= STALLED_MS { kind::DISK_STALLED } else { kind::DISK_SLOW };
            add(kind, format!("a write or sync has not returned for {}; producers wait", span(pending_ms)));
        } else if slowest_ms >= SLOW_MS {
            add(kind::DISK_SLOW, format!("a recent write or sync took {}", span(slowest_ms)));
        }
        let message = "logs have damaged batches or idempotency keys, which this replica cannot serve";
        self.add_if_any(kind::LOGS_DAMAGED, subject, message, directory.damaged.clone());
        if logs_set_aside > 0 {
            let message = format!(
                "logs that are not in the metadata are kept as *-stray and not served: {logs_set_aside}"
            );
            self.add(kind::LOGS_SET_ASIDE, subject, message, None);
        }
    }

    fn partitions(&mut self) {
        let offline = self.partitions_where(|one| one.leader.is_none());
        let message = "partitions have no leader, and can be neither written nor read";
        self.add_if_any(kind::PARTITIONS_OFFLINE, HealthSubject::Cluster, message, offline);
        // A replica that a reassignment adds has not left the ISR.
        let lacking = self.partitions_where(|one| {
            one.leader.is_some() && one.isr.len() + one.adding_replicas.len() < one.replicas.len()
        });
        let message = "partitions have replicas that are not in sync";
        self.add_if_any(kind::PARTITIONS_UNDER_REPLICATED, HealthSubject::Cluster, message, lacking);
    }

    fn partitions_where(&self, is_affected: impl Fn(&Partition) -> bool) -> Option<NameSample> {
        let topics = self.facts.image.topics();
        let all =
            topics.flat_map(|topic| topic.iter().map(move |(id, one)| (&topic.name, id.partition, one)));
        Some(sample(all.filter(|(_, _, one)| is_affected(one)), |(topic, index, _)| {
            format!("{topic}-{index}")
        }))
    }

    fn coordinators(&mut self, role: CoordinatorKind) {
        let Facts { image, processes, shards, .. } = self.facts;
        let shards_of = |address: Option<&str>| {
            let shards = image.shards(role);
            let owned =
                shards.filter(|shard| Owner::of(image, *shard).as_ref().map(|one| &*one.address) == address);
            Some(sample(owned, |shard| format!("{}-{}", role.topic(), shard.index)))
        };
        let name = role_name(role);
        let message = format!("no {name} coordinator owns these shards, so their {name}s are not served");
        self.add_if_any(
            kind::SHARDS_WITHOUT_OWNER,
            HealthSubject::Coordinator(role, None),
            &message,
            shards_of(None),
        );
        for coordinator in image.coordinators(role) {
            let (address, probed) = (&*coordinator.grpc_address, shards.get(&coordinator.id));
            let subject = HealthSubject::Coordinator(role, Some(address));
            let errors = [
                processes.get(address).and_then(|one| one.as_ref().err()),
                probed.and_then(|one| one.as_ref().err()),
            ];
            if let Some(error) = errors.into_iter().flatten().next() {
                let message =
                    format!("unreachable: {}; the {name}s of its shards are not served", error.message);
                self.add_if_any(kind::COORDINATOR_UNREACHABLE, subject, &message, shards_of(Some(address)));
            } else if let Some(Ok(ProbeShardsResponse { unserved })) = probed
                && let Some((first, reason)) = unserved.first_key_value()
            {
                let topic = role.topic();
                let message =
                    format!("it owns shards whose {name}s it does not serve; {topic}-{first}: {reason}");
                let affected = sample(unserved.keys(), |index| format!("{topic}-{index}"));
                self.add(kind::SHARDS_NOT_SERVED, subject, message, Some(affected));
            }
        }
    }

    fn certificates(&mut self) {
        let Facts { processes, now, .. } = self.facts;
        for (address, node) in self.facts.nodes() {
            let process = match processes.get(address) {
                Some(Ok(process)) => process,
                // The node cannot report this itself, as the probe refuses its certificate.
                Some(Err(error)) if error.message.contains("certificate expired") => {
                    let message = format!("new TLS connections fail: {}", error.message);
                    self.add(kind::CERTIFICATE_EXPIRED, node, message, None);
                    continue;
                }
                Some(Err(_)) | None => continue,
            };
            if !process.certificate_error.is_empty() {
                let message = format!(
                    "{}; it continues to use the certificates that it loaded earlier",
                    process.certificate_error
                );
                self.add(kind::CERTIFICATE_UNUSABLE, node, message, None);
            }
            for certificate in &process.certificates {
                let subject = format!("{node} {}", certificate.path);
                let distance = certificate.not_after_ms.abs_diff(now.get());
                if certificate.not_after_ms < now.get() {
                    let message = format!("it expired {} ago: new TLS connections fail", span(distance));
                    self.add(kind::CERTIFICATE_EXPIRED, subject, message, None);
                } else if distance < self.thresholds.certificate_validity_ms {
                    let message =
                        format!("it expires in {}: new TLS connections will then fail", span(distance));
                    self.add(kind::CERTIFICATE_EXPIRING, subject, message, None);
                }
            }
        }
    }
}

fn cause(
    kind: Kind,
    subject: impl Display,
    message: String,
    affected: Option<NameSample>,
) -> v1::HealthCause {
    let NameSample { names, count } = affected.unwrap_or_default();
    v1::HealthCause {
        kind: kind.name.to_owned(),
        severity: kind.severity.into(),
        subject: subject.to_string(),
        message,
        affected: names,
        affected_count: count,
        remedy: kind.remedy.to_owned(),
    }
}

/// In the largest unit of which there are two, rounded down.
fn span(ms: u64) -> String {
    let seconds = Duration::from_millis(ms).as_secs();
    let units = [("d", 86_400), ("h", 3600), ("min", 60)];
    let (unit, length) = units.into_iter().find(|(_, length)| seconds >= 2 * length).unwrap_or(("s", 1));
    format!("{} {unit}", seconds / length)
}
