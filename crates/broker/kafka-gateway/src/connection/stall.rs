//! A client that stops in the middle of a request keeps its buffer only while no other connection waits for memory. So does one
//! whose requests are queued behind a long wait of its own, or behind its quota.

use std::{future::Future as _, pin::Pin, task::Context};

use semel_kafka_wire::ApiKey;
use tokio::time::{Instant, Sleep};

use super::{Closed, Connection};
use crate::backend::Backend;

/// The checks in [`Config::stall_max`](crate::Config::stall_max), and after how many a client that sends nothing at all has stalled.
const CHECKS: u32 = 5;
const SILENT_CHECKS: u32 = 2;

/// The watch over a connection that has a buffer from the budget.
#[derive(Default)]
pub(super) struct Stall {
    check: Option<Pin<Box<Sleep>>>,
    /// The checks since it last made progress, and since its last byte.
    slow: u32,
    silent: u32,
    /// When its last request arrived.
    pub(super) requested_at: Option<Instant>,
}

impl Stall {
    pub(super) const fn progressed(&mut self) {
        (self.slow, self.silent) = (0, 0);
    }

    pub(super) const fn received(&mut self) {
        self.silent = 0;
    }
}

impl<B: Backend> Connection<B> {
    pub(super) fn check_stall(&mut self, cx: &mut Context<'_>) -> Result<(), Closed> {
        let blocked_since = self.blocked_since();
        if self.buffer_charge == 0 && blocked_since.is_none() {
            return Ok(());
        }
        let is_held_back =
            self.share.is_waiting() || self.muted.is_some() || (!self.has_room() && self.outbound.is_empty());
        let (period, stall) = (self.shared.config.stall_max / CHECKS, &mut self.stall);
        if is_held_back || self.buffer_charge == 0 {
            stall.progressed();
        }
        let check = stall.check.get_or_insert_with(|| Box::pin(tokio::time::sleep(period)));
        while check.as_mut().poll(cx).is_ready() {
            if (stall.slow >= CHECKS || stall.silent >= SILENT_CHECKS) && self.shared.pool.is_wanted() {
                return Err(Closed::Stalled);
            }
            if blocked_since.is_some_and(|since| since.elapsed() >= self.shared.config.stall_max)
                && self.shared.pool.is_wanted()
                && self.share.is_crowded()
            {
                return Err(Closed::Refused("its waiting requests hold memory that others need".to_owned()));
            }
            (stall.slow, stall.silent) = (stall.slow.saturating_add(1), stall.silent.saturating_add(1));
            check.as_mut().reset(Instant::now() + period);
        }
        Ok(())
    }

    /// Since when requests hold memory behind one that waits for other clients, for as long as its sender likes, or for a quota.
    fn blocked_since(&self) -> Option<Instant> {
        let Some(first) = self.slots.front() else {
            let is_throttled = self.muted.is_some() && self.buffer_charge > 0
                || self.parked.as_ref().is_some_and(|(incoming, _)| incoming.is_throttled);
            // All that was begun is answered, so the client repeats nothing that took effect.
            return (is_throttled && self.outbound.is_empty()).then_some(self.stall.requested_at).flatten();
        };
        let waits =
            matches!(first.key, ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::JoinGroup | ApiKey::SyncGroup);
        let holds_more = self.slot_bytes + self.buffer_charge > first.bytes || self.parked.is_some();
        (waits && holds_more).then_some(first.received)
    }
}
