//! Receive, Settle and Redrive at a queue's owner.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use prost::Message as _;
use semel_broker_ops::QuotaKind;
use semel_messaging::queue::{CallId, JobId, Lease, Outcome, Settlement};
use semel_metadata::acl::{Operation, Resource};
use semel_proto::{
    jobs_v1 as jobs,
    v1::{self, Error},
};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::{
    commit::Outputs,
    messages,
    owner::{Caller, Owner, loading},
};
use crate::{call::Call, placement::unknown_topic, shares::principal};

/// The least that a Receive waits, so that it gets a record which was published just before.
const WAIT_MIN: Duration = Duration::from_millis(50);
/// How much longer than it has asked it waits for jobs that only have to be read.
const READ_GRACE: Duration = Duration::from_secs(2);

/// A Receive at the queue. Dropping it gives back what was leased to it and not returned.
struct Receiving<'a> {
    owner: &'a Owner,
    id: CallId,
    reply: oneshot::Receiver<Vec<Lease>>,
    leases: Vec<Lease>,
}

/// `check` is the caller's rights, which may be revoked while it waits.
pub(super) async fn receive(
    call: &Call,
    owner: &Owner,
    request: &jobs::ReceiveRequest,
    until: Instant,
    check: impl FnOnce() -> Result<(), Error>,
) -> Result<jobs::ReceiveResponse, Error> {
    let (quotas, until) = (&call.node.ops.quotas, until.max(Instant::now() + WAIT_MIN));
    if timeout_at(until, quotas.throttle(&call.context, QuotaKind::Fetch)).await.is_err() {
        return Ok(jobs::ReceiveResponse::default());
    }
    let (sender, reply) = oneshot::channel();
    let (max_jobs, lease_ms) =
        (request.max_jobs.max(1) as usize, Some(request.lease_ms).filter(|millis| *millis > 0));
    let id =
        owner.submit(Caller::Receive(sender), |queue, now, id| queue.receive(now, id, max_jobs, lease_ms))?;
    let mut receiving = Receiving { owner, id, reply, leases: Vec::new() };
    let mut wake_at = until;
    receiving.leases = loop {
        if let Ok(leases) = timeout_at(wake_at, &mut receiving.reply).await {
            break leases.map_err(|_| loading())?;
        }
        wake_at = Instant::now() + WAIT_MIN;
        let may_wait = wake_at < until + READ_GRACE;
        if owner.with(|serving| {
            !(may_wait && serving.queue.has_jobs_coming()) && serving.cancel(owner.now(), id)
        })? {
            return Ok(jobs::ReceiveResponse::default());
        }
    };
    check()?;
    let leases = std::mem::take(&mut receiving.leases);
    quotas.charge(
        &call.context,
        QuotaKind::Fetch,
        leases.iter().map(|lease| lease.record.len() as u64).sum(),
    );
    let suffix = messages::log_suffix(&call.node.image(), owner.partition.topic);
    let job = |lease| messages::job(&owner.name, &owner.key_scope, &suffix, lease);
    Ok(jobs::ReceiveResponse { jobs: leases.into_iter().map(job).collect() })
}

impl Drop for Receiving<'_> {
    fn drop(&mut self) {
        self.reply.close();
        self.leases.extend(self.reply.try_recv().into_iter().flatten());
        let now = self.owner.now();
        // A queue that is no longer loaded has forgotten the call.
        let _ = self.owner.with(|serving| {
            serving.cancel(now, self.id);
            self.leases.iter().for_each(|lease| serving.queue.undelivered(now, lease.receipt));
        });
        if !self.leases.is_empty() {
            self.owner.wake.notify_one();
        }
    }
}

pub(super) async fn settle(
    call: &Call,
    owner: &Owner,
    request: &jobs::SettleRequest,
) -> Result<jobs::SettleResponse, Error> {
    let (mut settlements, refusals) = acks(call, &request.acks).await;
    let nack = |nack: &jobs::Nack| {
        let error = if nack.error.is_empty() {
            "the worker reported a failure without an error"
        } else {
            &nack.error
        };
        Settlement::Nack { error: error.to_owned(), delay_ms: nack.delay_ms, is_fatal: nack.dead }
    };
    let extend = |one: &jobs::Extension| Settlement::Extend {
        lease_ms: Some(one.lease_ms).filter(|millis| *millis > 0),
    };
    settlements.extend(request.nacks.iter().map(nack));
    settlements.extend(request.extensions.iter().map(extend));
    settlements.extend(request.releases.iter().map(|one| Settlement::Release { delay_ms: one.delay_ms }));
    let receipts = messages::receipts(request).map(|text| messages::receipt(&request.queue, text));
    let receipts = receipts.collect::<Result<Vec<_>, _>>()?;

    let (reply, results) = oneshot::channel();
    let caller = Caller::Settle {
        results: vec![(Outcome::Retry, None); receipts.len()],
        missing: receipts.len(),
        reply,
    };
    owner.submit(caller, |queue, now, id| {
        for (index, (&(receipt, _), settlement)) in receipts.iter().zip(settlements).enumerate() {
            queue.settle(now, (id, index), receipt, settlement);
        }
    })?;
    let mut results = results.await.map_err(|_| loading())?;
    for (index, error) in refusals {
        if matches!(results[index].0, Outcome::Applied | Outcome::LeaseLost) {
            results[index] = (Outcome::OutputRefused, Some(error));
        }
    }
    let own = messages::log_suffix(&call.node.image(), owner.partition.topic);
    for (result, (_, suffix)) in results.iter_mut().zip(receipts) {
        if result.0 == Outcome::AlreadyFinished && !suffix.is_empty() && suffix != own {
            let why =
                "the queue was restored or created again since the job was delivered, and nothing was stored";
            *result = (Outcome::LeaseLost, Some(Error::new(v1::ErrorCode::InvalidRecordState, why)));
        }
    }
    Ok(jobs::SettleResponse {
        results: messages::receipts(request).zip(results).map(messages::settle_result).collect(),
    })
}

/// An acknowledgement whose topic is missing or forbidden becomes a failure here, with its index and error, and holds up no other.
async fn acks(call: &Call, acks: &[jobs::Ack]) -> (Vec<Settlement<Arc<Outputs>>>, Vec<(usize, Error)>) {
    let topics: BTreeSet<_> = acks.iter().flat_map(|ack| &ack.outputs).map(|output| &*output.topic).collect();
    if topics.is_empty() {
        return (vec![Settlement::Ack; acks.len()], Vec::new());
    }
    call.node.ops.quotas.throttle(&call.context, QuotaKind::Produce).await;
    let size = |ack: &jobs::Ack| ack.encoded_len() + ack.outputs.len() * 2 * size_of::<v1::PublishRecord>();
    let memory = call.node.queues.of(principal(&call.context)).acquire(acks.iter().map(size).sum()).await;
    let image =
        call.image_with(|image| topics.iter().all(|topic| image.topic_by_name(topic).is_some())).await;
    let (rights, context) = (call.rights(), &call.context);
    let check = |topic: &str| {
        rights.require(Operation::Write, Resource::topic(topic))?;
        image.topic_by_name(topic).map(drop).ok_or_else(|| unknown_topic(topic))
    };
    let refused: Vec<(&str, Error)> =
        topics.iter().filter_map(|topic| Some((*topic, check(topic).err()?))).collect();
    // ACLs may name the host, and quotas the client id.
    let name: Arc<str> =
        format!("{:?} {:?} {:?}", context.principal, context.host.map(|host| host.ip()), context.client_id)
            .into();
    let (writer, mut refusals) = (Arc::new((call.clone(), memory)), Vec::new());
    let settlement = |(index, ack): (usize, &jobs::Ack)| {
        let refusal = |output: &v1::PublishRecord| {
            refused.binary_search_by_key(&&*output.topic, |(topic, _)| topic).ok()
        };
        if let Some((_, error)) = ack.outputs.iter().find_map(refusal).map(|at| &refused[at]) {
            refusals.push((index, error.clone()));
            return Settlement::Nack {
                error: format!("an output was refused: {}", error.message),
                delay_ms: None,
                is_fatal: false,
            };
        }
        if ack.outputs.is_empty() {
            return Settlement::Ack;
        }
        let outputs = Arc::new(Outputs { records: ack.outputs.clone(), writer: writer.clone() });
        Settlement::AckWith { outputs, bytes: size(ack), writer: name.clone() }
    };
    (acks.iter().enumerate().map(settlement).collect(), refusals)
}

pub(super) async fn redrive(
    call: &Call,
    owner: &Owner,
    only: Option<&[JobId]>,
    discards: bool,
) -> Result<i64, Error> {
    let (sender, count) = oneshot::channel();
    owner.submit(Caller::Redrive(sender), |queue, now, id| queue.redrive(now, id, only, discards))?;
    let count = count.await.map_err(|_| loading())?.cast_signed();
    call.node.ops.admin.audit_redrive(&call.context, &owner.name, discards, count);
    Ok(count)
}
