//! From the cluster to a plan, and from a plan to its end: some partitions at a time, with a bar.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use indicatif::ProgressBar;
use semel_client::{Cluster, v1};
use semel_metadata::planner::{Broker, Layout, Load, Move, Partition, TooFewBrokers};
use semel_model::BrokerId;
use serde_json::{Value, json};

use crate::{
    drained,
    failure::Failure,
    flags,
    output::{Io, Table, list, many, progress_bar, size},
    throttle,
};

/// Between two looks at what is under way.
const LOOK: Duration = Duration::from_millis(250);
/// For how many looks, 10 s, a partition may seem not to move: the broker that is asked may hear of it a little later.
const STILL_MAX: u32 = 40;
/// After how many looks, 2 s, it is said what holds a partition up.
const HELD_UP_QUIET: u32 = 8;
/// For how many looks, 30 s, a partition may lack a leader to copy from.
const LEADERLESS_MAX: u32 = 120;

/// How planned moves are carried out.
#[derive(Args, Clone, Copy, Debug)]
pub struct Pace {
    /// Show the plan, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// The maximum number of partitions to reassign at the same time
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) at_once: u32,
    /// The replication throttle of each broker, per second: 50MB. After an interruption, run the command again with this flag to remove it
    #[arg(long, value_name = "SIZE", value_parser = flags::byte_rate)]
    pub(crate) throttle: Option<u64>,
}

/// The cluster as it is now. A broker that can't be asked for sizes counts as empty.
pub(crate) async fn layout(cluster: &Cluster) -> Result<Layout, Failure> {
    let admin = cluster.admin();
    let brokers = admin.describe_cluster().await?.brokers;
    let mut sizes: BTreeMap<(String, i32), u64> = BTreeMap::new();
    for broker in brokers.iter().filter(|broker| !broker.fenced) {
        for directory in admin.describe_log_dirs(BrokerId(broker.id)).await.unwrap_or_default() {
            for one in directory.replicas {
                let bytes = u64::try_from(one.size_bytes).unwrap_or(0);
                // A replica that is being filled is smaller than the others.
                let size = sizes.entry((one.topic, one.partition)).or_default();
                *size = bytes.max(*size);
            }
        }
    }
    let mut partitions = Vec::new();
    for topic in admin.list_topics().await? {
        for one in &topic.partitions {
            partitions.push(Partition {
                topic: topic.name.clone(),
                index: one.partition,
                replicas: target(one),
                in_sync: one.isr.clone(),
                bytes: sizes.get(&(topic.name.clone(), one.partition)).copied().unwrap_or(0),
                moving: is_moving(one),
            });
        }
    }
    let broker = |one: v1::describe_cluster_response::Broker| Broker {
        id: one.id,
        rack: one.rack,
        live: !one.fenced && !one.shutting_down,
    };
    Ok(Layout { brokers: brokers.into_iter().map(broker).collect(), partitions })
}

/// What `plan` makes of `layout` without the drained brokers. If it needs some of them, those are no longer drained.
pub(crate) async fn sparing_drained(
    cluster: &Cluster,
    layout: &Layout,
    pace: Pace,
    plan: &(dyn Fn(&Layout) -> Result<Vec<Move>, TooFewBrokers> + Sync),
    io: &mut Io,
) -> Result<Result<Vec<Move>, TooFewBrokers>, Failure> {
    let mut drained = drained::brokers(cluster).await?;
    let planned = plan(&layout.clone().without(&drained)).or_else(|_| plan(layout));
    drained.retain(|id| planned.iter().flatten().any(|one| one.to.contains(id) && !one.from.contains(id)));
    if !drained.is_empty() {
        io.tell_line(&format!(
            "note: too few brokers are left without drained broker {}, so it is used again",
            list(&drained)
        ));
        if !pace.dry_run {
            drained::mark(cluster, &[], &drained).await?;
        }
    }
    Ok(planned)
}

/// Who holds the partition when what is under way has ended.
pub(crate) fn target(partition: &v1::Partition) -> Vec<i32> {
    let stays = |id: &i32| !partition.removing_replicas.contains(id);
    partition.replicas.iter().copied().filter(stays).collect()
}

pub(crate) fn is_moving(partition: &v1::Partition) -> bool {
    !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty()
}

/// Prints the moves, and what they do to each broker.
pub(crate) fn show(layout: &Layout, moves: &[Move], io: &mut Io) -> Result<(), Failure> {
    let mut table = Table::new(&["PARTITION", "FROM", "TO", ">COPIED"]);
    for one in moves {
        let name = format!("{}-{}", one.topic, one.index);
        table.row([name, list(&one.from), list(&one.to), size(bytes(one))]);
    }
    io.print(&table.render())?;
    io.print("\n")?;
    let (before, after) = (layout.loads(), layout.after(moves).loads());
    let mut table = Table::new(&[">BROKER", "RACK", ">REPLICAS", ">THEN", ">LEADERS", ">THEN"]);
    for broker in &layout.brokers {
        let load = |of: &BTreeMap<i32, Load>| of.get(&broker.id).copied().unwrap_or_default();
        let (now, then) = (load(&before), load(&after));
        table.row([
            broker.id.to_string(),
            if broker.rack.is_empty() { "-".to_owned() } else { broker.rack.clone() },
            now.replicas.to_string(),
            then.replicas.to_string(),
            now.leaders.to_string(),
            then.leaders.to_string(),
        ]);
    }
    io.print(&table.render())
}

pub(crate) fn to_json(moves: &[Move], done: bool) -> Value {
    let one = |one: &Move| {
        json!({
            "topic": one.topic,
            "partition": one.index,
            "from": one.from,
            "to": one.to,
            "copied_bytes": one.bytes,
        })
    };
    json!({"moves": moves.iter().map(one).collect::<Value>(), "done": done})
}

fn bytes(one: &Move) -> i64 {
    i64::try_from(one.bytes).unwrap_or(i64::MAX)
}

/// "3 partitions, 1.5 GiB copied".
pub(crate) fn summary(moves: &[Move]) -> String {
    let copied = moves.iter().map(bytes).fold(0, i64::saturating_add);
    format!("{}, {} copied", many(moves.len() as i64, "partition"), size(copied))
}

/// A partition on its way.
struct Moving<'a> {
    planned: &'a Move,
    /// For how many looks it has seemed not to move.
    still: u32,
    /// What holds it up, and for how many looks it has.
    held_up: Option<(Obstacle, u32)>,
}

/// Why a reassignment makes no progress.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Obstacle {
    /// There is nobody to copy from. These brokers have every committed record.
    NoLeader(Vec<i32>),
    /// These replicas of the target must catch up, and are offline.
    Offline(Vec<i32>),
    /// The only replica that stays has to be found intact.
    Unscrubbed(i32),
}

impl Obstacle {
    fn of(partition: &v1::Partition) -> Option<Self> {
        if partition.leader < 0 {
            return Some(Self::NoLeader([&partition.isr[..], &partition.eligible_leader_replicas].concat()));
        }
        if let [only] = target(partition)[..]
            && partition.isr.contains(&only)
        {
            return Some(Self::Unscrubbed(only));
        }
        let is_offline = |id: &i32| partition.offline_replicas.contains(id);
        let (offline, copying): (Vec<i32>, Vec<i32>) =
            target(partition).into_iter().filter(|id| !partition.isr.contains(id)).partition(is_offline);
        (copying.is_empty() && !offline.is_empty()).then_some(Self::Offline(offline))
    }

    fn describe(&self, planned: &Move) -> String {
        let name = format!("{}-{}", planned.topic, planned.index);
        match self {
            Self::NoLeader(holders) => {
                format!("{name} has no leader to copy from; its records are on broker {}", list(holders))
            }
            Self::Offline(brokers) => {
                format!("{name} keeps its old replicas until broker {} is back and in sync", list(brokers))
            }
            Self::Unscrubbed(broker) => format!(
                "{name} keeps its old replicas until broker {broker} has scrubbed its log and found it intact; semel cluster health reports any damage"
            ),
        }
    }
}

/// Moves partitions at that pace, and lets the preferred replicas lead them in the end.
///
/// Errors: [`Failure::Partly`] with the first that was refused, or that stayed without a leader; what had begun is waited for.
pub(crate) async fn carry_out(
    cluster: &Cluster,
    moves: &[Move],
    pace: Pace,
    io: &mut Io,
) -> Result<(), Failure> {
    let Some(rate) = pace.throttle else {
        throttle::tell_if_set(cluster, io).await;
        return copy(cluster, moves, pace.at_once, io).await;
    };
    if !moves.is_empty() {
        io.tell_line(
            "note: if you interrupt this command, the throttle stays until you run it again with --throttle",
        );
        throttle::hold(cluster, moves, rate).await?;
    }
    let copied = copy(cluster, moves, pace.at_once, io).await;
    let lifted = throttle::lift(cluster, moves).await;
    copied.and(lifted)
}

/// Waits for the reassignments that were begun earlier and take a replica off this broker.
pub(crate) async fn await_removals(cluster: &Cluster, broker: i32, io: &mut Io) -> Result<(), Failure> {
    let mut begun = Vec::new();
    for topic in cluster.admin().list_topics().await? {
        for one in topic.partitions.iter().filter(|one| one.removing_replicas.contains(&broker)) {
            let (topic, to) = (topic.name.clone(), target(one));
            begun.push(Move { topic, index: one.partition, from: to.clone(), to, bytes: 0 });
        }
    }
    copy(cluster, &begun, u32::MAX, io).await
}

async fn copy(cluster: &Cluster, moves: &[Move], at_once: u32, io: &mut Io) -> Result<(), Failure> {
    let bar = progress(moves, io);
    let mut waiting = moves.iter();
    let mut under_way: Vec<Moving<'_>> = Vec::new();
    let (mut refused, mut leaderless) = (None, None);
    let mut done = 0_usize;
    loop {
        let copying = under_way.iter().filter(|one| one.looks_without_leader() == 0).count();
        let room = usize::try_from(at_once).unwrap_or(usize::MAX).saturating_sub(copying);
        let next: Vec<&Move> =
            if refused.is_none() { waiting.by_ref().take(room).collect() } else { Vec::new() };
        if !next.is_empty() {
            let begun = begin(cluster, &next).await?;
            for (planned, result) in next.into_iter().zip(begun) {
                match result {
                    Ok(()) => under_way.push(Moving { planned, still: 0, held_up: None }),
                    Err(failure) => refused = refused.or(Some(failure)),
                }
            }
        }
        if under_way.is_empty() {
            break;
        }
        tokio::time::sleep(LOOK).await;
        let mut names: Vec<String> = under_way.iter().map(|one| one.planned.topic.clone()).collect();
        names.dedup();
        let topics = cluster.admin().describe_topics(names).await?;
        let before = under_way.len();
        under_way.retain_mut(|one| match one.look(&topics) {
            Ok(arrived) => !arrived,
            Err(failure) => {
                refused = refused.take().or(Some(failure));
                false
            }
        });
        let arrived = before - under_way.len();
        done += arrived;
        bar.inc(arrived as u64);
        under_way.retain(|one| {
            let Some((obstacle, looks)) = &one.held_up else { return true };
            if *looks == HELD_UP_QUIET {
                bar.suspend(|| io.tell(&format!("waiting: {}\n", obstacle.describe(one.planned))));
            }
            let is_over = one.looks_without_leader() > LEADERLESS_MAX;
            if is_over {
                let next = format!(
                    "start that broker to continue the reassignment; if it is permanently lost: semel topic elect-leaders {} --unclean, or delete the topic",
                    one.planned.topic
                );
                leaderless.get_or_insert(Failure::advised(obstacle.describe(one.planned), next));
            }
            !is_over
        });
    }
    bar.finish_and_clear();
    if let Some(cause) = refused.or(leaderless) {
        let done = format!("{done} of {} moved", many(moves.len() as i64, "partition"));
        return Err(Failure::Partly { done, cause: Box::new(cause) });
    }
    prefer_leaders(cluster, moves).await
}

/// Asks for moves; what became of each, in order.
async fn begin(cluster: &Cluster, moves: &[&Move]) -> Result<Vec<Result<(), Failure>>, Failure> {
    use v1::alter_partition_reassignments_request::Partition;
    let request = v1::AlterPartitionReassignmentsRequest {
        partitions: moves
            .iter()
            .map(|one| Partition { topic: one.topic.clone(), partition: one.index, replicas: one.to.clone() })
            .collect(),
        // The plan may be minutes old: somebody may have changed the factor since.
        keep_replication_factor: moves.iter().all(|one| one.from.len() == one.to.len()),
    };
    let results = cluster.admin().reassign(request).await?;
    let result = |one: &&Move| {
        let found = results.iter().find(|result| result.topic == one.topic && result.partition == one.index);
        match found {
            Some(v1::alter_partition_reassignments_response::Result { error: None, .. }) => Ok(()),
            Some(result) => Err(refusal(&one.topic, one.index, result.error.as_ref())),
            None => Err(refusal(&one.topic, one.index, None)),
        }
    };
    Ok(moves.iter().map(result).collect())
}

/// Why a partition did not become what was asked for.
pub(crate) fn refusal(topic: &str, partition: i32, error: Option<&v1::Error>) -> Failure {
    let reason = error.map_or_else(|| "the broker did not report a result".to_owned(), ToString::to_string);
    Failure::other(format!("{topic}-{partition}: {reason}"))
}

impl Moving<'_> {
    fn looks_without_leader(&self) -> u32 {
        if let Some((Obstacle::NoLeader(_), looks)) = self.held_up { looks } else { 0 }
    }

    /// Whether it has arrived. Errors: somebody else has moved it elsewhere or cancelled it.
    fn look(&mut self, topics: &[v1::Topic]) -> Result<bool, Failure> {
        let topic = topics.iter().find(|topic| topic.name == self.planned.topic && topic.error.is_none());
        let found =
            topic.and_then(|topic| topic.partitions.iter().find(|one| one.partition == self.planned.index));
        match found {
            Some(one) if is_moving(one) => {
                self.still = 0;
                let before = self.held_up.take();
                self.held_up = Obstacle::of(one).map(|now| {
                    let looks = before.filter(|(before, _)| *before == now).map_or(0, |(_, looks)| looks);
                    (now, looks.saturating_add(1))
                });
            }
            Some(one) if has_arrived(self.planned, &one.replicas) => return Ok(true),
            // Also a topic that was deleted: it may as well be one that this broker has yet to hear of.
            Some(_) | None => {
                self.still += 1;
                if self.still > STILL_MAX {
                    let (topic, index) = (&self.planned.topic, self.planned.index);
                    let what = format!(
                        "{topic}-{index}: its reassignment was cancelled or changed by another client"
                    );
                    return Err(Failure::other(what));
                }
            }
        }
        Ok(false)
    }
}

/// Repair replaces a target that stays unavailable, so other new replicas will do.
fn has_arrived(Move { from, to, .. }: &Move, replicas: &[i32]) -> bool {
    let will_do =
        |(planned, now): (&i32, &i32)| planned == now || !from.contains(planned) && !from.contains(now);
    to.len() == replicas.len() && to.iter().zip(replicas).all(will_do)
}

/// The leader of a moved partition stays who it was, if it could.
async fn prefer_leaders(cluster: &Cluster, moves: &[Move]) -> Result<(), Failure> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for one in moves {
        topics.entry(&one.topic).or_default().push(one.index);
    }
    if topics.is_empty() {
        return Ok(());
    }
    let topic = |(name, partitions): (&str, Vec<i32>)| v1::elect_leaders_request::Topic {
        name: name.to_owned(),
        partitions,
    };
    // Where it can't be now, the controllers do it later by themselves.
    cluster.admin().elect_leaders(topics.into_iter().map(topic).collect(), false).await?;
    Ok(())
}

fn progress(moves: &[Move], io: &Io) -> ProgressBar {
    if !io.watched || moves.is_empty() {
        return ProgressBar::hidden();
    }
    let template = "{spinner} {bar:32} {pos}/{len} partitions  {elapsed}, {eta} to go";
    let bar = progress_bar(Some(moves.len() as u64), template);
    bar.enable_steady_tick(LOOK);
    bar
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_has_arrived_also_at_another_new_broker() {
        let planned = Move { topic: "t".into(), index: 0, from: vec![1, 2], to: vec![4, 2], bytes: 0 };
        let ends = [&[4, 2][..], &[5, 2], &[1, 2], &[4, 5], &[4]];
        assert_eq!(ends.map(|replicas| has_arrived(&planned, replicas)), [true, true, false, false, false]);
    }
}
