//! A client that stops in the middle of a request keeps its buffer only while no other connection waits for memory.

use std::{future::Future as _, pin::Pin, task::Context};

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
        if self.buffer_charge == 0 {
            return Ok(());
        }
        let is_held_back =
            self.share.is_waiting() || self.muted.is_some() || (!self.has_room() && self.outbound.is_empty());
        let (period, stall) = (self.shared.config.stall_max / CHECKS, &mut self.stall);
        if is_held_back {
            stall.progressed();
        }
        let check = stall.check.get_or_insert_with(|| Box::pin(tokio::time::sleep(period)));
        while check.as_mut().poll(cx).is_ready() {
            if (stall.slow >= CHECKS || stall.silent >= SILENT_CHECKS) && self.shared.pool.is_wanted() {
                return Err(Closed::Stalled);
            }
            (stall.slow, stall.silent) = (stall.slow.saturating_add(1), stall.silent.saturating_add(1));
            check.as_mut().reset(Instant::now() + period);
        }
        Ok(())
    }
}
