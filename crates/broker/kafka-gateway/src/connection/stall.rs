//! A client that stops in the middle of a request keeps its buffer only while no other connection waits for memory.

use std::{future::Future as _, pin::Pin, task::Context};

use tokio::time::{Instant, Sleep};

use super::{Closed, Connection};
use crate::backend::Backend;

/// The watch over a connection that has a buffer from the budget.
#[derive(Default)]
pub(super) struct Stall {
    check: Option<Pin<Box<Sleep>>>,
    /// Since the last check.
    pub(super) has_moved: bool,
}

impl<B: Backend> Connection<B> {
    pub(super) fn check_stall(&mut self, cx: &mut Context<'_>) -> Result<(), Closed> {
        if self.buffer_charge == 0 {
            return Ok(());
        }
        let is_held_back =
            self.share.is_waiting() || self.muted.is_some() || (!self.has_room() && self.outbound.is_empty());
        let patience = self.shared.config.stall_max;
        let check = self.stall.check.get_or_insert_with(|| Box::pin(tokio::time::sleep(patience)));
        while check.as_mut().poll(cx).is_ready() {
            let has_moved = std::mem::take(&mut self.stall.has_moved);
            if !has_moved && !is_held_back && self.shared.pool.is_wanted() {
                return Err(Closed::Stalled);
            }
            check.as_mut().reset(Instant::now() + patience);
        }
        self.stall.has_moved |= is_held_back;
        Ok(())
    }
}
