//! `semel group describe`

use std::collections::BTreeMap;

use semel_client::{At, Cluster, GroupPosition, Isolation, OffsetQuery, v1};
use semel_model::{Offset, PartitionIndex, Timestamp, input::escaped};
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    open_transactions::Owners,
    output::{Io, Table, count, many},
    time,
};

/// A partition that a group works on or has worked on.
struct Row {
    topic: String,
    partition: PartitionIndex,
    committed: Option<Offset>,
    /// Looked up only if the group is behind.
    log_start: Offset,
    /// The last stable offset; `None`: its leader could not be asked.
    end: Option<Offset>,
    high_watermark: Option<Offset>,
    /// The producer whose open transaction holds the last stable offset, and the transaction's first offset.
    blocker: Option<(i64, i64)>,
    member: Option<String>,
    /// Only holes, markers and aborted records lie between the committed offset and the end.
    has_read_all: bool,
}

impl Row {
    /// The number of retained offsets between the committed offset and the last stable offset.
    fn lag(&self) -> Option<i64> {
        Some(if self.has_read_all {
            0
        } else {
            (self.end?.get() - self.committed?.max(self.log_start).get()).max(0)
        })
    }

    /// What it cannot read before a transaction ends.
    fn blocked(&self) -> Option<i64> {
        let from = self.end?.max(self.committed.unwrap_or(Offset::ZERO));
        Some((self.high_watermark?.get() - from.get()).max(0))
    }

    fn json(&self, owners: &Owners, now_ms: i64) -> Value {
        let blocked_by = self.blocker.map(|(producer_id, first_offset)| {
            let known = owners.of(producer_id, &self.topic, self.partition.get());
            json!({
                "producer_id": producer_id, "open_from_offset": first_offset,
                "transactional_id": known.map(|known| &known.transactional_id),
                "started": known.map(|known| time::format(Timestamp(known.started_ms))),
                "open_for_ms": known.map(|known| (now_ms - known.started_ms).max(0)),
            })
        });
        json!({
            "topic": self.topic, "partition": self.partition.get(), "committed": self.committed.map(Offset::get),
            "end": self.end.map(Offset::get), "lag": self.lag(), "member_id": self.member,
            "high_watermark": self.high_watermark.map(Offset::get), "blocked": self.blocked(), "blocked_by": blocked_by,
        })
    }
}

/// A group's lag, summed over its partitions.
#[derive(Clone, Copy)]
pub(super) struct TotalLag {
    pub(super) readable: i64,
    /// Behind open transactions.
    pub(super) blocked: i64,
}

/// Returns `None` if the group has no committed offset, or if any part of its lag cannot be read.
pub(super) async fn total_lag(cluster: &Cluster, id: &str) -> Option<TotalLag> {
    let (_, rows) = load(cluster, id).await.ok()?;
    let mut committed = rows.iter().filter(|row| row.committed.is_some()).peekable();
    committed.peek()?;
    let readable = committed.map(Row::lag).sum::<Option<i64>>()?;
    Some(TotalLag { readable, blocked: rows.iter().filter_map(Row::blocked).sum() })
}

async fn load(cluster: &Cluster, id: &str) -> Result<(v1::DescribeGroupResponse, Vec<Row>), Failure> {
    let group = cluster.group(id);
    let described = group.describe().await?;
    let mut positions = group.positions(Vec::new()).await?;
    let starts = described.start_offsets.iter();
    positions.extend(
        starts.map(|one| GroupPosition::new(&one.topic, PartitionIndex(one.partition), Offset(one.offset))),
    );
    let rows = rows(cluster, &described, positions).await;
    Ok((described, rows))
}

pub(super) async fn run(cluster: &Cluster, id: &str, io: &mut Io) -> Result<(), Failure> {
    let (described, rows) = load(cluster, id).await?;
    let total: i64 = rows.iter().filter_map(Row::lag).sum();
    let blocked: i64 = rows.iter().filter_map(Row::blocked).sum();
    let owners = Owners::look_up(cluster, rows.iter().filter_map(|row| Some(row.blocker?.0)).collect()).await;
    let now_ms = cluster.now().get();
    if io.is_json {
        let members = described.members.iter().map(|member| {
            json!({
                "member_id": member.member_id, "instance_id": member.instance_id,
                "client_id": member.client_id, "client_host": member.client_host, "epoch": member.member_epoch,
                "subscribed": member.subscribed,
            })
        });
        let partitions = rows.iter().map(|row| row.json(&owners, now_ms));
        return io.json(&json!({
            "group_id": described.group_id, "protocol": described.r#type, "state": described.state,
            "epoch": described.epoch, "assignor": described.assignor, "last_rebalance": described.last_rebalance,
            "lag": total, "blocked": blocked,
            "members": members.collect::<Vec<_>>(), "partitions": partitions.collect::<Vec<_>>(),
        }));
    }
    // No coordinator here knows the transactions of a mirror's source.
    let is_unowned = |row: &&Row| {
        row.blocker.is_some_and(|(id, _)| owners.of(id, &row.topic, row.partition.get()).is_none())
    };
    let mut unowned: Vec<&str> = rows.iter().filter(is_unowned).map(|row| &*row.topic).collect();
    unowned.dedup();
    if !unowned.is_empty() {
        crate::mirror::note_read_only(cluster, &unowned, io).await;
    }
    let or_none = |text: &str| if text.is_empty() { "-".to_owned() } else { escaped(text).into_owned() };
    let mut lag = many(total + blocked, "record");
    if blocked > 0 {
        lag += &format!(": {} readable, {} blocked by open transactions", count(total), count(blocked));
    }
    if let unknown @ 1.. = rows.iter().filter(|row| row.lag().is_none()).count() {
        lag += &format!(" (unknown for {})", many(unknown as i64, "partition"));
    }
    io.print(&format!(
        "group           {}\nstate           {} ({} protocol, epoch {}, assignor {})\nlag             {}\n\
         last rebalance  {}\n",
        escaped(&described.group_id),
        described.state,
        described.r#type,
        described.epoch,
        or_none(&described.assignor),
        lag,
        or_none(&described.last_rebalance),
    ))?;
    if !described.members.is_empty() {
        let mut table = Table::new(&["MEMBER", "INSTANCE", "CLIENT", "HOST", ">PARTITIONS"]);
        for member in &described.members {
            let partitions: usize = member.assigned.iter().map(|topic| topic.partitions.len()).sum();
            table.row([
                member.member_id.clone(),
                or_none(&member.instance_id),
                or_none(&member.client_id),
                or_none(&member.client_host),
                partitions.to_string(),
            ]);
        }
        io.print(&format!("\n{}", table.render()))?;
    }
    if rows.is_empty() {
        return Ok(());
    }
    io.print(&render(&rows, &owners, now_ms))
}

/// The partitions, and below them those in which a transaction blocks the group.
fn render(rows: &[Row], owners: &Owners, now_ms: i64) -> String {
    let mut table = Table::new(&["TOPIC", ">PARTITION", ">COMMITTED", ">END", ">LAG", "MEMBER"]);
    let mut blockers = Table::new(&["TOPIC", ">PARTITION", ">BLOCKED", ">HIGH WATERMARK", "BY TRANSACTION"]);
    let number = |value: Option<i64>| value.map_or_else(|| "-".to_owned(), count);
    let mut is_blocked = false;
    for row in rows {
        table.row([
            row.topic.clone(),
            row.partition.to_string(),
            number(row.committed.map(Offset::get)),
            number(row.end.map(Offset::get)),
            number(row.lag()),
            row.member.clone().unwrap_or_else(|| "-".to_owned()),
        ]);
        if row.blocked() > Some(0) {
            is_blocked = true;
            let explain =
                |(producer_id, _)| owners.explain(producer_id, &row.topic, row.partition.get(), now_ms);
            blockers.row([
                row.topic.clone(),
                row.partition.to_string(),
                number(row.blocked()),
                number(row.high_watermark.map(Offset::get)),
                row.blocker.map_or_else(|| "-".to_owned(), explain),
            ]);
        }
    }
    let blockers = if is_blocked { format!("\n{}", blockers.render()) } else { String::new() };
    format!("\n{}{blockers}", table.render())
}

/// What is assigned and what is committed, joined; with the end of each partition as a read_committed reader sees it.
async fn rows(
    cluster: &Cluster,
    described: &v1::DescribeGroupResponse,
    positions: Vec<GroupPosition>,
) -> Vec<Row> {
    let mut rows: BTreeMap<(String, PartitionIndex), Row> = BTreeMap::new();
    let mut row = |topic: &str, partition: PartitionIndex, change: &dyn Fn(&mut Row)| {
        let fresh = || Row {
            topic: topic.to_owned(),
            partition,
            committed: None,
            log_start: Offset::ZERO,
            end: None,
            high_watermark: None,
            blocker: None,
            member: None,
            has_read_all: false,
        };
        change(rows.entry((topic.to_owned(), partition)).or_insert_with(fresh));
    };
    for position in &positions {
        row(&position.topic, position.partition, &|row| row.committed = Some(position.offset));
    }
    for member in &described.members {
        for assigned in &member.assigned {
            for partition in &assigned.partitions {
                let id = if described.r#type == "share" { "all" } else { &member.member_id }.to_owned();
                row(&assigned.topic, PartitionIndex(*partition), &|row| row.member = Some(id.clone()));
            }
        }
    }
    let mut rows: Vec<Row> = rows.into_values().collect();
    for row in &mut rows {
        let query = OffsetQuery { topic: row.topic.clone(), partition: row.partition, at: At::Latest };
        let find = async |isolation| {
            cluster.find_offset(&query, isolation).await.ok().and_then(|found| found.offset)
        };
        // A topic that is gone has no end; its committed offset is worth seeing all the same.
        let Some(high_watermark) = find(Isolation::ReadUncommitted).await else { continue };
        // In this order, so that what is appended in between does not look blocked.
        row.end = find(Isolation::ReadCommitted).await;
        row.high_watermark = row.end.max(Some(high_watermark));
        if row.end < row.high_watermark
            && let Ok(seen) = cluster.describe_producers(&row.topic, row.partition).await
        {
            let open = seen.producers.iter().filter_map(|one| Some((one.producer_id, one.open_from_offset?)));
            row.blocker = open.min_by_key(|(_, first_offset)| *first_offset);
        }
    }
    let lagging: Vec<_> = rows.iter_mut().filter(|row| row.lag() > Some(0)).collect();
    let query = |row: &&mut Row| v1::PartitionQuery {
        topic: row.topic.clone(),
        partition: row.partition.get(),
        count_from: row.committed.map(Offset::get).into_iter().collect(),
    };
    let queries: Vec<_> = lagging.iter().map(query).collect();
    if !queries.is_empty() {
        for (row, seen) in
            lagging.into_iter().zip(cluster.inspector().partitions(&queries).await.unwrap_or_default())
        {
            row.log_start = Offset(seen.log_start_offset);
            row.has_read_all = seen.readable.first().is_some_and(|count| count.records == 0);
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_records_are_not_lag() {
        for (committed, log_start, lag) in [(1, 0, 4), (1, 4, 1), (1, 5, 0), (3, 2, 2), (9, 4, 0)] {
            let row = Row {
                topic: "t".to_owned(),
                partition: PartitionIndex(0),
                committed: Some(Offset(committed)),
                log_start: Offset(log_start),
                end: Some(Offset(5)),
                high_watermark: Some(Offset(5)),
                blocker: None,
                member: None,
                has_read_all: false,
            };
            assert_eq!(row.lag(), Some(lag));
        }
    }
}
