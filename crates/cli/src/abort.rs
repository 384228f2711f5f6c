//! `semel txn abort --output json`.

use serde_json::json;

use crate::{Global, TxnCommand, failure::Failure, output::Io, txn};

/// Aborts as [`txn::run`] does, and prints the result.
pub(crate) async fn run_json(command: TxnCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    match &command {
        TxnCommand::Abort { id: Some(id), .. } => {
            let aborted = global.connect().await?.abort_transaction(id).await?;
            io.json(&json!({"transactional_id": id, "aborted": aborted}))
        }
        TxnCommand::Abort { topic, partition, producer, offset, .. } => {
            let result = json!({
                "topic": topic, "partition": partition, "producer_id": producer, "open_from_offset": offset, "aborted": true,
            });
            txn::run(command, global, io).await?;
            io.json(&result)
        }
        _ => txn::run(command, global, io).await,
    }
}
