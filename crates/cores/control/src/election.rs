//! Who leads a partition, and who is in sync: whatever an operation makes of a partition, [`settled`] puts it right.
//!
//! Three sets matter. The in-sync replicas (ISR) are those the high watermark waits for. Eligible leader replicas (ELR,
//! KIP-966) left the ISR while it was smaller than `min.insync.replicas`: the high watermark stands still then, so each of
//! them has every committed record as well and may lead. The rest of the replicas may lack some, and leads only where a
//! topic allows that.
//!
//! These sets say who has acknowledged the committed records, not who still has them. So from `metadata.version` 30 on a leadership
//! passes directly only to an in-sync replica that has kept running. Otherwise the partition has no leader until its replicas' reports
//! allow one: see [`semel_metadata::recovery`].
//!
//! A partition goes to brokers that the controller has *heard* lately and that are not *isolated* (see `isolation`), wherever it has
//! such a replica in sync. Neither matters for safety. Being unheard costs a broker nothing that it has: that takes a session timeout.

use std::collections::BTreeSet;

use semel_metadata::{
    ClusterImage, Partition, Record, Topic,
    config::{broker, topic as keys},
    feature::ELIGIBLE_LEADER_REPLICAS,
    marks::Mark,
    min_isr,
    recovery::{Verdict, assess, assess_state},
};
use semel_model::{BrokerId, Regression, TopicPartition};

use crate::{
    machine::Changes,
    ops::{file_settings::setting, inventory},
};

/// Whether a broker may be given leaderships and be in sync.
pub(crate) fn is_eligible(image: &ClusterImage, broker: BrokerId) -> bool {
    image.broker(broker).is_some_and(|broker| broker.is_alive() && !broker.shutting_down)
}

/// How far an election may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    /// The leader stays as long as it may.
    Needed,
    /// The preferred replica leads if it is in sync.
    Preferred,
    /// Any replica may lead where none has every committed record, whatever the topic says.
    Unclean,
    /// A follower has records that the leader lacks: the leader steps down, so that their logs are compared.
    Contested,
}

/// Who is in sync after a change.
struct InSync {
    isr: Vec<BrokerId>,
    /// Whether one of them may lead.
    may_lead: bool,
    risk: Risk,
}

/// What an election may lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Risk {
    None,
    /// The last writes before a crash, if the new leader's disk has damaged them.
    Unverified,
    /// Committed records that no replica knows of: see [`Verdict::Lossy`].
    Lossy,
    /// Committed records.
    Unclean,
}

/// What an operation makes of a partition.
pub(crate) struct Draft {
    /// Its replicas, reassignment and ISR count; leader, ELR and epochs follow from them.
    pub(crate) state: Partition,
    pub(crate) election: Election,
    /// This replica may lack committed records: it is not in sync, unless nobody has more.
    pub(crate) lost: Option<BrokerId>,
}

impl Draft {
    pub(crate) fn of(state: Partition) -> Self {
        Self { state, election: Election::Needed, lost: None }
    }
}

/// What a topic's settings say about elections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// `None`: each broker has its own.
    min_insync_replicas: Option<usize>,
    unclean: bool,
    keeps_elr: bool,
}

impl Rules {
    pub(crate) fn of(image: &ClusterImage, topic: &Topic) -> Self {
        Self {
            min_insync_replicas: min_isr::of_topic(topic),
            unclean: match topic.configs.get(keys::UNCLEAN_LEADER_ELECTION_ENABLE.name()) {
                Some(value) => value.trim().eq_ignore_ascii_case("true"),
                None => setting(image, broker::UNCLEAN_LEADER_ELECTION_ENABLE).unwrap_or(false),
            },
            keeps_elr: image.feature(ELIGIBLE_LEADER_REPLICAS) > 0,
        }
    }

    /// Whether the high watermark stands still with `in_sync` of `counted` replicas, whichever of `replicas` leads. Leaders ask for
    /// as many or more, never for fewer.
    fn are_too_few(
        &self,
        image: &ClusterImage,
        replicas: &[BrokerId],
        in_sync: usize,
        counted: usize,
    ) -> bool {
        in_sync < counted
            && in_sync < self.min_insync_replicas.unwrap_or_else(|| min_isr::lowest(image, replicas, counted))
    }
}

/// Whether a partition takes writes without its replica on `broker`.
pub(crate) fn can_spare(image: &ClusterImage, id: TopicPartition, broker: BrokerId) -> bool {
    image.topic(id.topic).zip(image.partition(id)).is_some_and(|(topic, state)| {
        let others = state.isr.iter().filter(|other| **other != broker && image.is_alive(**other)).count();
        others
            >= min_isr::of_topic(topic)
                .unwrap_or_else(|| min_isr::lowest(image, &state.replicas, state.replication_factor()))
    })
}

/// The state that a partition gets, if that is another than it has, and what its election may lose.
///
/// - The ISR loses whoever may not be in it, but never its last member: with it would go the knowledge of who has every
///   committed record. If none of it can lead, an eligible leader replica becomes the ISR; failing that one that is about
///   to stop leads on; and where the topic allows it, any replica that lives.
/// - It does not shrink to brokers that may all be dead, which would forget that the others have every committed record too. It loses
///   an isolated broker if enough others stay, and first one that cannot reach the leader.
/// - A reassignment ends as soon as the new replicas are in sync (KIP-455), if the target does not need a copy that would go.
/// - The leader stays if it may; else the first assigned replica in the ISR leads. One that is damaged comes last.
/// - Whoever leaves an ISR that is too small for the high watermark to move goes to the ELR.
/// - The leader epoch rises with another leader, and when a replica is taken away. That one deletes its log when it hears of
///   it, however late: were it assigned again meanwhile, what it says of the doomed log must not bring it into the ISR.
fn settled(
    image: &ClusterImage,
    unheard: &BTreeSet<BrokerId>,
    rules: &Rules,
    id: TopicPartition,
    current: &Partition,
    draft: Draft,
) -> Option<(Partition, Risk)> {
    let Draft { state: mut next, election, lost } = draft;
    let lives = |broker: &BrokerId| image.is_online(id, *broker);
    let may_lead = |broker: &BrokerId| is_eligible(image, *broker) && lives(broker);
    let is_heard = |broker: &BrokerId| !unheard.contains(broker);
    let is_connected = |broker: &BrokerId| may_lead(broker) && !image.is_isolated(*broker);
    let is_intact = |broker: &BrokerId| !image.is_damaged(id, *broker);

    let is_unclean = rules.unclean || election == Election::Unclean;
    let InSync { mut isr, may_lead: is_led, risk } = if !image.elects_by_reports(id, &next) {
        in_sync(current, &next, lost, is_unclean, &may_lead, &lives)
    } else if current.leader.is_some() {
        let stays = |may: &dyn Fn(&BrokerId) -> bool| -> Vec<BrokerId> {
            next.isr.iter().copied().filter(|broker| lost != Some(*broker) && may(broker)).collect()
        };
        let can_go_on = |isr: &Vec<BrokerId>| isr.len() == next.isr.len() || isr.iter().any(is_heard);
        // An isolated leader that has evicted its followers steps down for one of them.
        let has_successor = |isr: &[BrokerId]| {
            let can_succeed =
                |one: &BrokerId| is_connected(one) && is_heard(one) && is_intact(one) && lost != Some(*one);
            isr.iter().all(|broker| image.is_isolated(*broker)) && current.elr.iter().any(can_succeed)
        };
        match [stays(&may_lead), stays(&lives)].into_iter().find(can_go_on) {
            Some(isr) if election != Election::Contested && !has_successor(&isr) => {
                InSync { isr, may_lead: true, risk: Risk::None }
            }
            _ => leaderless(current, &next, lost),
        }
    } else {
        let waiting = leaderless(current, &next, lost);
        let elr = current.elr.iter().copied().filter(|broker| lost != Some(*broker)).collect();
        let state = Partition { isr: waiting.isr.as_slice().into(), elr, ..next.clone() };
        by_reports(image, id, &state, rules, election).unwrap_or(waiting)
    };
    let elect = |next: &Partition, isr: &[BrokerId]| {
        let lacks_followers = |leader: BrokerId| {
            let counted = next.replication_factor();
            let able = next.replicas.iter().filter(|one| lives(one) && !image.cannot_follow(**one, leader));
            next.replicas.iter().any(|one| image.cannot_follow(*one, leader))
                && rules.are_too_few(image, &next.replicas, able.count(), counted)
        };
        let drawbacks = |broker: &BrokerId| {
            let is_isolated = image.is_isolated(*broker);
            let may_be_dead = !is_heard(broker) && (is_isolated || current.leader != Some(*broker));
            (may_be_dead, !may_lead(broker), lacks_followers(*broker), is_isolated, !is_intact(broker))
        };
        let preferred = next.replicas.first().copied().filter(|_| election == Election::Preferred);
        let in_order = preferred.into_iter().chain(current.leader).chain(next.replicas.iter().copied());
        in_order.filter(|broker| is_led && isr.contains(broker) && lives(broker)).min_by_key(drawbacks)
    };
    if isr.iter().any(|broker| image.is_isolated(*broker))
        && let Some(leader) = elect(&next, &isr)
    {
        let (counted, has_connected) = (next.replication_factor(), isr.iter().any(is_connected));
        let is_dispensable =
            |broker: &BrokerId| has_connected && *broker != leader && image.is_isolated(*broker);
        while let Some(at) = isr
            .iter()
            .position(|one| image.cannot_follow(*one, leader))
            .or_else(|| isr.iter().position(is_dispensable))
            && !rules.are_too_few(image, &next.replicas, isr.len() - 1, counted)
        {
            isr.remove(at);
        }
    }
    if is_led && inventory::is_restored(image, id) {
        inventory::keep_holders(image, id, &mut next, &isr);
    }
    let is_lossy = matches!(risk, Risk::Lossy | Risk::Unclean);
    let eligible = |next: &Partition, isr: &[BrokerId]| -> Vec<BrokerId> {
        let counted = next.replication_factor();
        let stands_still = rules.are_too_few(image, &next.replicas, isr.len(), counted);
        if !rules.keeps_elr || !stands_still || is_lossy {
            return Vec::new();
        }
        let has_all = |broker: &&BrokerId| current.isr.contains(broker) || current.elr.contains(broker);
        let is_flawed = |broker: BrokerId| {
            let mut reports = image.log_reports(id).filter(|(of, _)| is_led && *of == broker);
            reports.any(|(_, report)| report.log.is_damaged || report.log.completeness.is_incomplete())
        };
        let stays_out =
            |broker: &&BrokerId| !isr.contains(broker) && lost != Some(**broker) && !is_flawed(**broker);
        next.replicas.iter().filter(has_all).filter(stays_out).copied().collect()
    };
    if next.is_reassigning() {
        let staying: Vec<BrokerId> =
            isr.iter().copied().filter(|broker| !next.removing_replicas.contains(broker)).collect();
        let target: Vec<BrokerId> =
            next.replicas.iter().copied().filter(|broker| !next.removing_replicas.contains(broker)).collect();
        let has_arrived = next.adding_replicas.iter().all(|broker| staying.contains(broker));
        // One that goes is not missed: it is not in sync, or enough others are.
        let are_enough =
            staying.len() == isr.len() || !rules.are_too_few(image, &target, staying.len(), target.len());
        // The target has as many complete copies as the partition has without the move, or all that it can have.
        let complete = [&isr[..], &eligible(&next, &isr)].concat();
        let without = |those: &[BrokerId]| complete.iter().filter(|broker| !those.contains(broker)).count();
        let keeps_copies =
            without(&next.removing_replicas) >= without(&next.adding_replicas).min(target.len());
        let keeps_intact = image.irreplaceable(id, &staying, &next.removing_replicas).is_none()
            && image.awaited_scrub(id, &next).is_none();
        if is_led && has_arrived && are_enough && keeps_copies && keeps_intact && staying.iter().any(may_lead)
        {
            isr = staying;
            next.replicas = target.into();
            next.adding_replicas = [].into();
            next.removing_replicas = [].into();
        }
    }

    let leader = elect(&next, &isr);

    next.elr = eligible(&next, &isr).into();
    if isr[..] != next.isr[..] {
        next.isr = isr.into();
    }
    next.leader = leader;
    let keeps_replicas = current.replicas.iter().all(|broker| next.replicas.contains(broker));
    let is_same_leadership =
        leader == current.leader && (keeps_replicas || Regression::LeaderEpochKept.is_planted());
    next.leader_epoch = if is_same_leadership { current.leader_epoch } else { current.leader_epoch.next() };
    if risk != Risk::None && !next.replicas.iter().all(lives) {
        next.leader_epoch.0 = next.leader_epoch.0.saturating_add(epoch_gap(image));
    }
    next.partition_epoch = current.partition_epoch;
    if next == *current {
        return None;
    }
    next.partition_epoch = current.partition_epoch.next();
    Some((next, risk))
}

/// The leader epochs that an election skips if it does without a replica. Any controller but the first may have been started on a backup, and
/// only that replica would know: it may have other records in the next epochs, and logs are compared by their epochs alone.
fn epoch_gap(image: &ClusterImage) -> i32 {
    let leadership = image.history().last_leadership().filter(|leadership| leadership.epoch.0 > 1);
    leadership.map_or(0, |leadership| 1000 + (leadership.id % 9000) as i32)
}

/// The replica that the reports allow to lead a partition without a leader.
fn by_reports(
    image: &ClusterImage,
    id: TopicPartition,
    state: &Partition,
    rules: &Rules,
    election: Election,
) -> Option<InSync> {
    let assessment = assess_state(image, id, state);
    let candidate = assessment.candidate?;
    // An unclean election does not wait for brokers that are down, but one that runs may have the longest log.
    let may_force = || {
        let is_about_to_report = |broker: &BrokerId| image.is_online(id, *broker);
        let has_timed_out =
            image.log_reports(id).any(|(broker, one)| broker == candidate && one.has_timed_out);
        // Brokers that start together register seconds apart, and the one with an empty disk is the first.
        let has_lost = image
            .log_reports(id)
            .any(|(broker, one)| broker == candidate && one.log.completeness.is_incomplete());
        let is_early = has_lost && !has_timed_out && !assessment.awaited.is_empty();
        (rules.unclean && !is_early || election == Election::Unclean)
            && (has_timed_out || !assessment.awaited.iter().any(is_about_to_report))
    };
    let risk = match assessment.verdict {
        Verdict::Safe => Risk::None,
        Verdict::Unverified => Risk::Unverified,
        Verdict::Lossy => Risk::Lossy,
        Verdict::Waiting | Verdict::NeedsOperator if !may_force() => return None,
        Verdict::Waiting if !assessment.may_lose_more && assessment.lost_offsets == 0 => Risk::Unverified,
        Verdict::Waiting | Verdict::NeedsOperator => Risk::Unclean,
    };
    // One of them alone: the others follow it like anybody.
    Some(InSync { isr: vec![candidate], may_lead: true, risk })
}

/// Nobody leads. It is still known who has acknowledged everything.
fn leaderless(current: &Partition, next: &Partition, lost: Option<BrokerId>) -> InSync {
    let has_all = |broker: &BrokerId| lost != Some(*broker);
    let isr = next.isr.iter().copied().filter(has_all).collect();
    let eligible =
        next.replicas.iter().copied().filter(|id| current.elr.contains(id) && has_all(id)).collect();
    let isr = [isr, eligible].into_iter().find(|found: &Vec<BrokerId>| !found.is_empty());
    InSync { isr: isr.unwrap_or_else(|| next.isr.to_vec()), may_lead: false, risk: Risk::None }
}

/// Who is in sync where no reports are waited for.
fn in_sync(
    current: &Partition,
    next: &Partition,
    lost: Option<BrokerId>,
    is_unclean: bool,
    may_lead: &dyn Fn(&BrokerId) -> bool,
    lives: &dyn Fn(&BrokerId) -> bool,
) -> InSync {
    let has_all = |broker: &BrokerId| lost != Some(*broker);
    let isr: Vec<BrokerId> = next.isr.iter().copied().filter(has_all).collect();
    let eligible = || next.replicas.iter().copied().filter(|id| current.elr.contains(id) && has_all(id));
    let among_isr = |may: &dyn Fn(&BrokerId) -> bool| isr.iter().copied().filter(|id| may(id)).collect();
    // One of them alone: the others follow it like anybody.
    let among_eligible =
        |may: &dyn Fn(&BrokerId) -> bool| eligible().find(|id| may(id)).into_iter().collect();
    let clean: [Vec<BrokerId>; 4] =
        [among_isr(may_lead), among_eligible(may_lead), among_isr(lives), among_eligible(lives)];
    if let Some(found) = clean.into_iter().find(|found| !found.is_empty()) {
        return InSync { isr: found, may_lead: true, risk: Risk::None };
    }
    // What the old ISR had and this replica lacks is lost: it alone says what the partition holds.
    if is_unclean && let Some(any) = next.replicas.iter().copied().find(|id| may_lead(id)) {
        return InSync { isr: vec![any], may_lead: true, risk: Risk::Unclean };
    }
    // The last in sync is all there is, whatever it has lost.
    InSync { may_lead: true, ..leaderless(current, next, lost) }
}

/// Moves leaderships and ISRs of everything a broker holds after its state changed. Visits every partition.
pub(crate) fn reelect_replicas_of(changes: &mut Changes<'_>, broker: BrokerId) {
    reelect(changes, |_, _, partition| {
        partition.replicas.contains(&broker).then(|| Draft::of(partition.clone()))
    });
}

/// The same for one topic after its configuration changed.
pub(crate) fn reelect_topic(changes: &mut Changes<'_>, name: &str) {
    let image = changes.image().clone();
    if let Some(topic) = image.topic_by_name(name) {
        settle_topic(changes, &image, topic, &|_, _, partition| Some(Draft::of(partition.clone())));
    }
}

/// The same for every topic after a configuration or feature that counts for all of them changed.
pub(crate) fn reelect_all(changes: &mut Changes<'_>) {
    reelect(changes, |_, _, partition| Some(Draft::of(partition.clone())));
}

/// Settles every partition of which `draft` makes something. Visits all.
pub(crate) fn reelect(
    changes: &mut Changes<'_>,
    draft: impl Fn(&ClusterImage, &Topic, &Partition) -> Option<Draft>,
) {
    let image = changes.image().clone();
    for topic in image.topics() {
        settle_topic(changes, &image, topic, &draft);
    }
}

fn settle_topic(
    changes: &mut Changes<'_>,
    image: &ClusterImage,
    topic: &Topic,
    draft: &dyn Fn(&ClusterImage, &Topic, &Partition) -> Option<Draft>,
) {
    // Most topics have nothing to settle.
    let mut rules = None;
    for (id, partition) in topic.iter() {
        let Some(draft) = draft(image, topic, partition) else { continue };
        let rules = rules.get_or_insert_with(|| Rules::of(image, topic));
        if let Some((next, risk)) = settled(image, changes.unheard(), rules, id, partition, draft) {
            record(changes, id, &next, risk);
        }
    }
}

/// Settles one partition; `None`: it is as it shall be. There must be such a partition, or nothing happens.
pub(crate) fn settle_one(changes: &mut Changes<'_>, id: TopicPartition, draft: Draft) -> Option<Partition> {
    let image = changes.image();
    let topic = image.topic(id.topic)?;
    let (next, risk) = settled(
        image,
        changes.unheard(),
        &Rules::of(image, topic),
        id,
        topic.partition(id.partition)?,
        draft,
    )?;
    record(changes, id, &next, risk);
    Some(next)
}

/// Lets a partition's leader stand against the followers that object to it: they give up the records that it lacks.
pub(crate) fn overrule_objections(changes: &mut Changes<'_>, id: TopicPartition, current: &Partition) {
    let (leader_epoch, partition_epoch) = (current.leader_epoch.next(), current.partition_epoch.next());
    record(changes, id, &Partition { leader_epoch, partition_epoch, ..current.clone() }, Risk::Unclean);
}

/// Records a partition's new state, and with it the decision that lets followers truncate.
fn record(changes: &mut Changes<'_>, id: TopicPartition, next: &Partition, risk: Risk) {
    let image = changes.image();
    let before = image.recovery(id).cloned().unwrap_or_default();
    let mut recovery = before.clone();
    if !before.objections.is_empty()
        && next.leader.is_some()
        && let Some(assessment) = assess(image, id)
    {
        // One whose log was not compared objects again.
        recovery.objections.retain(|broker, _| !assessment.awaited.contains(broker));
    }
    if risk == Risk::Unclean {
        // A leader that stays has all that was written in its own epoch.
        let staying = image.partition(id).filter(|current| current.leader == next.leader);
        recovery.forced_epoch = Some(staying.unwrap_or(next).leader_epoch);
        recovery.forced_at = Some(changes.now());
    }
    let loses_replica = image
        .partition(id)
        .is_some_and(|current| current.replicas.iter().any(|one| !next.replicas.contains(one)));
    changes.push(Record::PartitionState(next.to_state(id)));
    match risk {
        Risk::None => {}
        Risk::Unverified => recovery.unverified_epoch = Some(next.leader_epoch),
        Risk::Lossy | Risk::Unclean => {
            recovery.unclean_epoch = Some(next.leader_epoch);
            recovery.objections.clear();
        }
    }
    // These epochs are dropped once the remaining replicas are in sync, and the one that left may hear of it only later.
    if let Some(epoch) = recovery.unclean_epoch.max(recovery.unverified_epoch).filter(|_| loses_replica) {
        changes.push(Record::Mark(Mark::GivenUp(id, Some(epoch))));
    }
    recovery.settle(next);
    if recovery != before {
        changes.push(Record::PartitionRecovery { partition: id, recovery });
    }
}
