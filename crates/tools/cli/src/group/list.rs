//! `semel group list`

use std::time::Duration;

use futures::{StreamExt as _, stream};
use semel_client::Cluster;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::describe::total_lag;
use crate::{
    failure::Failure,
    global::Global,
    output::{Io, Table, count, many},
};

/// Groups must still be listed promptly while partitions are offline.
const LAG_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_GROUPS_MAX: usize = 32;

pub(super) async fn run(cluster: &Cluster, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let groups = cluster.list_groups().await?;
    let timeout = global.timeout();
    let deadline = Instant::now() + if global.given.timeout { timeout } else { timeout.min(LAG_TIMEOUT) };
    let lookups = groups.iter().enumerate().map(|(index, group)| async move {
        (index, timeout_at(deadline, total_lag(cluster, &group.group_id)).await)
    });
    let mut results = stream::iter(lookups).buffer_unordered(CONCURRENT_GROUPS_MAX);
    let (mut lags, mut timed_out) = (vec![None; groups.len()], 0);
    while let Some((index, result)) = results.next().await {
        timed_out += i64::from(result.is_err());
        lags[index] = result.ok().flatten();
    }
    if timed_out > 0 {
        io.tell_line(&format!(
            "warning: timed out reading the lag of {}; use --timeout to wait longer",
            many(timed_out, "group")
        ));
    }
    let rows = groups.iter().zip(lags);
    if io.is_json {
        let rows = rows.map(|(group, lag)| {
            json!({
                "group_id": group.group_id, "type": group.r#type,
                "protocol_type": group.protocol_type, "state": group.state,
                "lag": lag.map(|lag| lag.readable), "blocked": lag.map(|lag| lag.blocked),
            })
        });
        return io.json(&rows.collect());
    }
    let mut table = Table::new(&["GROUP", "PROTOCOL", "STATE", ">LAG"]);
    for (group, lag) in rows {
        let lag = lag.map_or_else(|| "-".to_owned(), |lag| count(lag.readable + lag.blocked));
        table.row([group.group_id.clone(), group.r#type.clone(), group.state.clone(), lag]);
    }
    io.print(&table.render())
}
