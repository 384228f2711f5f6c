//! The transaction of acknowledgements with outputs.

use std::{sync::Arc, time::Duration};

use semel_broker_ops::QueueLog;
use semel_env::Clock as _;
use semel_messaging::queue::{Transaction, driver::TransactionError};
use semel_metadata::min_isr;
use semel_proto::v1::{self, Error, ErrorCode};
use semel_runtime::budget::Permit;
use tokio::time::Instant;

use super::host::Failed;
use crate::{
    append::Effects,
    call::Call,
    placement::{Purpose, check, place},
    queue_state::FreedRows,
    transaction::{Progress, transact},
};

/// For a whole transaction; less than its coordinator allows.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(20);
/// For the appends of a transaction that several jobs share. They are then tried apart.
const SHARED_APPEND_TIMEOUT: Duration = Duration::from_secs(3);

/// The outputs of one acknowledgement.
pub(super) struct Outputs {
    pub(super) records: Vec<v1::PublishRecord>,
    /// Their writer, and the memory of all outputs of its request.
    pub(super) writer: Arc<(Call, Permit)>,
}

/// Commits the outputs under their writer's ACLs and quotas, together with the end of their jobs.
pub(super) async fn commit(
    log: &QueueLog,
    Transaction { freed, outputs, .. }: Transaction<Arc<Outputs>>,
) -> Result<(), TransactionError<Failed>> {
    let (call, effects) = (&outputs[0].writer.0, Effects::default());
    let deadline = Instant::now() + TRANSACTION_TIMEOUT;
    let append_timeout = if outputs.len() > 1 { SHARED_APPEND_TIMEOUT } else { TRANSACTION_TIMEOUT / 2 };
    let run = async {
        let records = outputs.iter().flat_map(|one| one.records.iter().cloned()).collect();
        let partitions = place(call, check(call, records, Purpose::Output)?, deadline).await?;
        let image = call.node.image();
        let is_offline = |to| {
            min_isr::is_under(&image, to) || image.partition(to).is_none_or(|state| state.leader.is_none())
        };
        if let Some(to) = partitions.iter().find(|to| is_offline(to.partition)) {
            let why = format!("{}-{} has too few replicas in sync", to.topic, to.partition.partition);
            return Err(Error::new(ErrorCode::NotEnoughReplicas, why));
        }
        let rows = FreedRows { log, keys: &freed, now: call.node.clock.now(), append_timeout };
        transact(call, &partitions, Some(Progress::Queue(&rows)), |_| Ok(()), deadline, &effects).await
    };
    run.await
        .map(drop)
        .map_err(|error| TransactionError { error: error.into(), is_uncertain: effects.are_possible() })
}
