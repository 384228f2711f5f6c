//! `semel queue delete`, `semel queue redrive` and `semel queue discard`.

use std::collections::BTreeSet;

use clap::{ArgGroup, Args};
use semel_client::{
    Admin, Error,
    jobs_v1::{DeleteQueueRequest, DiscardRequest, RedriveRequest},
};
use serde_json::json;

use super::{QueueName, find, job_id, losses::unfinished};
use crate::{
    dry_run::print_dry_run,
    failure::Failure,
    global::Global,
    output::{Io, count, many},
};

/// The most ids in one request.
const IDS_MAX: usize = 10_000;

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("jobs").required(true))]
pub(super) struct Selection {
    #[command(flatten)]
    pub(super) queue: QueueName,
    /// The ids of dead jobs, as `semel queue jobs` lists them
    #[arg(value_name = "ID", value_parser = job_id, group = "jobs")]
    ids: Vec<String>,
    /// All dead jobs of the queue
    #[arg(long, group = "jobs")]
    all: bool,
}

pub(super) async fn delete(name: &str, admin: &Admin, io: &mut Io) -> Result<(), Failure> {
    if io.flags.dry_run || io.needs_consent() {
        let jobs = unfinished(Some(&find(admin, name).await?));
        let actions = [format!("delete queue {name} with {jobs}, and forget which jobs are finished")];
        if io.flags.dry_run {
            return print_dry_run(&actions, io);
        }
        io.confirm(&actions)?;
    }
    admin.delete_queue(DeleteQueueRequest { queue: name.to_owned() }).await?;
    io.report(&format!("queue {name} deleted; its topics stay"), &json!({"name": name, "deleted": true}))
}

pub(super) async fn redrive(
    selection: &Selection,
    admin: &Admin,
    global: &Global,
    io: &mut Io,
) -> Result<(), Failure> {
    let request = |ids| RedriveRequest { queue: selection.queue.name.clone(), ids, all: selection.all };
    selection
        .apply("redriven", async |ids| Ok(admin.redrive_jobs(request(ids)).await?.jobs), global, io)
        .await
}

pub(super) async fn discard(
    selection: &Selection,
    admin: &Admin,
    global: &Global,
    io: &mut Io,
) -> Result<(), Failure> {
    let name = &selection.queue.name;
    if io.flags.dry_run || io.needs_consent() {
        let actions = match (selection.all, find(admin, name).await?.status) {
            (true, Some(status)) => {
                vec![format!("discard {} of queue {name}", many(status.dead, "dead job"))]
            }
            (true, None) => vec![format!("discard all dead jobs of queue {name}")],
            (false, _) => selection
                .ids
                .iter()
                .map(|id| format!("discard job {id} of queue {name}, if it is dead"))
                .collect(),
        };
        if io.flags.dry_run {
            return print_dry_run(&actions, io);
        }
        io.confirm(&actions)?;
    }
    let request = |ids| DiscardRequest { queue: name.clone(), ids, all: selection.all };
    selection
        .apply("discarded", async |ids| Ok(admin.discard_jobs(request(ids)).await?.jobs), global, io)
        .await
}

impl Selection {
    /// `call` returns how many jobs it has changed. Errors: also if an id is not that of a dead job.
    async fn apply(
        &self,
        done: &str,
        call: impl AsyncFn(Vec<String>) -> Result<i64, Error>,
        global: &Global,
        io: &mut Io,
    ) -> Result<(), Failure> {
        let name = &self.queue.name;
        let ids = Vec::from_iter(self.ids.iter().cloned().collect::<BTreeSet<_>>());
        let summary = |jobs: i64| format!("{} of queue {name} {done}", many(jobs, "job"));
        let mut jobs = 0;
        for ids in ids.chunks(IDS_MAX).chain(self.all.then_some(&[][..])) {
            jobs += call(ids.to_vec()).await.map_err(|error| match jobs {
                0 => error.into(),
                _ => Failure::Partly { done: summary(jobs), cause: Box::new(error.into()) },
            })?;
        }
        io.report(&summary(jobs), &json!({"name": name, done: jobs}))?;
        let skipped = ids.len() as i64 - jobs;
        if skipped <= 0 {
            return Ok(());
        }
        io.flush()?;
        Err(Failure::advised(
            format!(
                "skipped {} of {}: only dead jobs can be {done}",
                count(skipped),
                many(ids.len() as i64, "id")
            ),
            format!("list them: semel queue jobs {name} --state dead{}", global.server_flag()),
        ))
    }
}
