//! Tiered topics.

use semel_client::storage_v1::PartitionTiering;

use super::*;

/// The findings for the group and for the topic. Offsets below 8 are tiered, and the leader, broker 1, has those from 6 on.
fn findings(offset: Option<i64>, kind: &str, broker: i32, affected: &[&str]) -> [String; 2] {
    let (mut group, mut evidence) = stalled();
    group.inspection.rebalances = vec![wire::Rebalance::default()];
    group.inspection.positions.retain_mut(|at| offset.inspect(|offset| at.offset = *offset).is_some());
    evidence.partitions[0].tiering =
        Some(PartitionTiering { end_offset: 8, local_start_offset: Some(6), ..Default::default() });
    evidence.health.push(v1::HealthCause {
        kind: kind.into(),
        subject: format!("broker {broker}"),
        affected: affected.iter().map(|name| (*name).into()).collect(),
        affected_count: affected.len() as u64,
        ..Default::default()
    });
    let options = &Options::default();
    [of_group("g", &Subject::Found(group), &evidence, options), of_topic("t", &evidence, options)].map(
        |said| {
            let lines = said.unwrap().findings.into_iter();
            lines
                .map(|one| format!("{} {}", one.severity.name(), one.cause.name()))
                .collect::<Vec<_>>()
                .join(", ")
        },
    )
}

#[test]
fn the_store_blocks_only_readers_below_the_leaders_local_start() {
    let (blocked, delayed) = ("critical tiered_read_failing", "warning tiered_read_failing");
    assert_eq!(findings(Some(5), "tiered_read_failing", 1, &["t-0"]), [blocked, blocked]);
    assert_eq!(findings(None, "tiered_read_failing", 1, &["t-0"]), [blocked, blocked]);
    assert_eq!(findings(Some(6), "tiered_read_failing", 1, &["t-0"]), ["", blocked]);
    assert_eq!(findings(Some(5), "object_store_slow", 1, &[]), [delayed, delayed]);
}

#[test]
fn other_problems_of_the_store_are_notes_at_most() {
    let reading = "note reading_tiered";
    assert_eq!(findings(Some(5), "tiered_read_failing", 1, &["other-0"]), [reading, ""]);
    assert_eq!(findings(Some(5), "object_store_failing", 2, &[]), [reading, ""]);
    assert_eq!(findings(Some(6), "backup_failing", 1, &[]), ["", ""]);
    assert_eq!(findings(Some(6), "tiered_upload_blocked", 1, &["t-0"]), ["", "note tiered_upload_failing"]);
}
