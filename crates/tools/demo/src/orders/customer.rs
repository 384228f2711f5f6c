//! The service's caller: sends again what was not confirmed. It also kills the service, and starts the next one.

use std::{path::Path, process::Stdio};

use anyhow::Context as _;
use semel_client::{Cluster, TlsSettings};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Child,
};

use super::audit::{Audit, Position};
use crate::{
    connection::{LOOK, PATIENCE},
    nodes::{child_command, tls_variables},
};

/// The result of one run of the story.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    /// Records in the log.
    pub(super) stored: usize,
    /// Those beyond the first of their order.
    pub(super) duplicates: usize,
    /// Orders that are not where the service confirmed them.
    pub(super) lost: usize,
    /// Orders that the broker told the service were duplicates.
    pub(super) recognised: u32,
}

pub(super) struct Customer<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) server: &'a str,
    pub(super) tls: Option<&'a TlsSettings>,
    pub(super) secret: Option<&'a Path>,
    pub(super) topic: &'a str,
    pub(super) keys: bool,
}

/// An order as the service confirmed it.
struct Confirmed {
    position: Position,
    is_duplicate: bool,
}

impl Customer<'_> {
    /// Has orders 1 to `orders` confirmed, by services of which `kills` die on the way.
    pub(super) async fn order(&self, orders: u32, kills: u32) -> anyhow::Result<Counts> {
        let (mut audit, mut confirmed, mut from) = (Audit::default(), Vec::new(), 1);
        for run in 1..=kills + 1 {
            let (to, is_killed) = (orders * run / (kills + 1), run <= kills);
            let mut service = self.start(from, to, is_killed)?;
            let told = confirmations(&mut service, to - from + u32::from(!is_killed)).await?;
            if let Some(Confirmed { position: (partition, offset), is_duplicate }) =
                told.first().filter(|_| run > 1)
            {
                let what = if *is_duplicate { "a duplicate of" } else { "stored again at" };
                progress!("  order {from} is sent again: {what} partition {partition}, offset {offset}");
            }
            confirmed.extend(told);
            if is_killed {
                let (partition, offset) = self.stored(&mut audit, to).await?;
                service.kill().await.context("cannot kill the service")?;
                progress!(
                    "  order {to} is at partition {partition}, offset {offset}, and unconfirmed: kill -9"
                );
            } else {
                anyhow::ensure!(service.wait().await?.success(), "the service failed");
            }
            from = to;
        }
        audit.catch_up(self.cluster, self.topic).await?;
        Ok(count(&audit, &confirmed))
    }

    fn start(&self, from: u32, to: u32, stalls: bool) -> anyhow::Result<Child> {
        let mut command = child_command(&std::env::current_exe().context("cannot find this program")?);
        command
            .args(["demo", "orders-service", "--server", self.server, "--topic", self.topic])
            .args([format!("--from={from}"), format!("--to={to}")])
            .args(stalls.then_some("--stall"))
            .args(self.keys.then_some("--keys"))
            .args(self.secret.map(|file| format!("--node-secret-file={}", file.display())))
            .envs(tls_variables(self.tls))
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        command.spawn().context("cannot start the service")
    }

    /// Waits until a reader finds the order in the log.
    async fn stored(&self, audit: &mut Audit, order: u32) -> anyhow::Result<Position> {
        let found = async {
            loop {
                audit.catch_up(self.cluster, self.topic).await?;
                if let Some(position) = audit.copies(order).first() {
                    return Ok(*position);
                }
                tokio::time::sleep(LOOK).await;
            }
        };
        tokio::time::timeout(PATIENCE, found)
            .await
            .with_context(|| format!("order {order} was not stored"))?
    }
}

/// The next `count` orders that the service confirms.
async fn confirmations(service: &mut Child, count: u32) -> anyhow::Result<Vec<Confirmed>> {
    let mut lines = BufReader::new(service.stdout.as_mut().context("the service has no output")?).lines();
    let mut confirmed = Vec::new();
    for _ in 0..count {
        let line = tokio::time::timeout(PATIENCE, lines.next_line())
            .await
            .context("the service did not respond")??;
        let line: Value = serde_json::from_str(&line.context("the service exited")?)?;
        let position = line["partition"].as_i64().zip(line["offset"].as_i64());
        let position = position.with_context(|| format!("{line} is not a confirmation"))?;
        confirmed.push(Confirmed { position, is_duplicate: line["duplicate"] == true });
    }
    Ok(confirmed)
}

fn count(audit: &Audit, confirmed: &[Confirmed]) -> Counts {
    let mut counts = Counts::default();
    for (order, confirmed) in (1..).zip(confirmed) {
        let copies = audit.copies(order);
        counts.stored += copies.len();
        counts.duplicates += copies.len().saturating_sub(1);
        counts.lost += usize::from(!copies.contains(&confirmed.position));
        counts.recognised += u32::from(confirmed.is_duplicate);
    }
    counts
}
