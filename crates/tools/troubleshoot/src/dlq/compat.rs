//! Released items that the product no longer uses.

use semel_client::{Cluster, Error, v1};

use crate::dlq::{Replay, ReplayError, Span, Tally};

impl Replay {
    /// Puts back the chosen letters of `spans`. `tally` counts what was done, also if it fails. `is_cancelled` is asked before each
    /// transaction. Letters whose source cannot be verified are left out, and reported at the end as `POLICY_VIOLATION`.
    ///
    /// It acts as `semel dlq replay --force`: every group and queue that reads a target receives the records.
    pub async fn run(
        &self,
        cluster: &Cluster,
        spans: &[Span],
        is_cancelled: &(dyn Fn() -> bool + Sync),
        tally: &mut Tally,
    ) -> Result<(), ReplayError> {
        let Some(letters) = self.run_verified(cluster, spans, true, is_cancelled, tally).await?.unverified
        else {
            return Ok(());
        };
        Err(ReplayError::Client(Error::Call {
            doing: "replay all dead letters".to_owned(),
            address: "this process".to_owned(),
            attempts: 1,
            uncertain: false,
            cause: Box::new(v1::Error::new(v1::ErrorCode::PolicyViolation, letters.to_string())),
        }))
    }
}
