//! A Process stream that a test answers by hand.

use std::collections::VecDeque;

use anyhow::{Context as _, Result, ensure};
use futures::TryStreamExt as _;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use semel_proto::queue_v1::queue_service_client::QueueServiceClient;
use semel_proto::queue_v1::{
    Delivery, DeliveryAck, DeliveryNack, ProcessRequest, ProcessResponse, Rejection,
};
use tonic::{Request, Status, Streaming};

use crate::messaging::stubs::{LIMIT, RUNTIME, Stubs, record, text};

pub(super) struct Worker {
    requests: UnboundedSender<ProcessRequest>,
    responses: Streaming<ProcessResponse>,
    /// Those that the test has not taken yet.
    pub(super) deliveries: VecDeque<Delivery>,
    /// Partitions and offsets.
    pub(super) committed: Vec<(i32, i64)>,
    pub(super) rejections: Vec<Rejection>,
    pub(super) assigned: Vec<i32>,
}

impl Worker {
    pub(super) fn open(stubs: &Stubs, first: ProcessRequest) -> Result<Self> {
        let (requests, sent) = unbounded();
        requests.unbounded_send(first)?;
        let call = Request::from_parts(stubs.metadata.clone(), Default::default(), sent);
        let responses =
            RUNTIME.block_on(QueueServiceClient::new(stubs.channel.clone()).process(call))?.into_inner();
        Ok(Self {
            requests,
            responses,
            deliveries: VecDeque::new(),
            committed: vec![],
            rejections: vec![],
            assigned: vec![],
        })
    }

    pub(super) fn send(&self, request: ProcessRequest) {
        // If the server has ended the call, the next response says why.
        drop(self.requests.unbounded_send(request));
    }

    /// Acknowledges with one output to the topic `out`.
    pub(super) fn ack(&self, id: u64, output: &str) {
        self.send(ProcessRequest {
            acks: vec![DeliveryAck { id, outputs: vec![record("out", output)] }],
            ..Default::default()
        });
    }

    pub(super) fn nack(&self, nack: DeliveryNack) {
        self.send(ProcessRequest { nacks: vec![nack], ..Default::default() });
    }

    /// Waits for a delivery of this value, checks its count, and returns its id.
    pub(super) fn take(&mut self, value: &str, count: i32) -> Result<u64> {
        let find = |worker: &Self| {
            worker
                .deliveries
                .iter()
                .position(|one| one.record.as_ref().is_some_and(|record| text(record) == value))
        };
        self.until(|worker| find(worker).is_some())
            .with_context(|| format!("delivery {count} of {value}"))?;
        let delivery = find(self).and_then(|index| self.deliveries.remove(index)).context("a delivery")?;
        ensure!(delivery.delivery_count == count, "not delivery {count}: {delivery:?}");
        Ok(delivery.id)
    }

    /// Takes a delivery, and acknowledges it with its value as the output.
    pub(super) fn copy(&mut self, value: &str, count: i32) -> Result<()> {
        self.take(value, count).map(|id| self.ack(id, value))
    }

    /// Waits until the broker has read all earlier requests, by sending an answer that it rejects.
    pub(super) fn sync(&mut self) -> Result<()> {
        self.ack(u64::MAX, "unknown delivery");
        self.until(|worker| worker.rejections.iter().any(|one| one.id == u64::MAX))?;
        self.rejections.retain(|one| one.id != u64::MAX);
        Ok(())
    }

    pub(super) fn until(&mut self, holds: impl Fn(&Self) -> bool) -> Result<()> {
        while !holds(self) {
            ensure!(self.receive()?, "the stream has ended");
        }
        Ok(())
    }

    pub(super) fn await_commit(&mut self, partition: i32, offset: i64) -> Result<()> {
        self.until(|worker| worker.committed.contains(&(partition, offset)))
            .with_context(|| format!("the commit of {partition}/{offset}"))
    }

    /// Closes the sending side, and reads to the end.
    pub(super) fn close(&mut self) -> Result<()> {
        self.requests.close_channel();
        while self.receive()? {}
        Ok(())
    }

    /// Reads until the server ends the stream with an error.
    pub(super) fn failure(&mut self) -> Result<Status> {
        self.until(|_| false).err().context("an error")?.downcast()
    }

    fn receive(&mut self) -> Result<bool> {
        // The empty responses of an idle stream must not extend the limit.
        let mut responses = (&mut self.responses)
            .try_filter(|response| std::future::ready(*response != ProcessResponse::default()));
        let next = RUNTIME.block_on(async { tokio::time::timeout(LIMIT, responses.try_next()).await });
        let Some(response) = next.context("no response")?? else { return Ok(false) };
        self.deliveries.extend(response.deliveries);
        self.committed.extend(response.committed.iter().map(|at| (at.partition, at.offset)));
        self.rejections.extend(response.rejections);
        if let Some(assignment) = response.assignment {
            self.assigned = assignment.partitions.into_iter().flat_map(|topic| topic.partitions).collect();
        }
        Ok(true)
    }
}
