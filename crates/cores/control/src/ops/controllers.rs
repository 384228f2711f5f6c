//! Which controllers have the metadata log, and which of them vote.
//!
//! Here is only what a change does to the state. When it may begin and when it is in force is decided beside Raft, in
//! [`crate::node`].

use std::sync::Arc;

use semel_metadata::{Controller, Record};
use semel_model::ControllerId;
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    machine::{Changes, Control, Reply},
};

/// What becomes of one controller. Raft's own voters change with it, so each is an entry of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeController {
    /// It gets the log, without a vote.
    Observe {
        /// Which controller.
        id: ControllerId,
        /// Where it is reached, `host:port`.
        grpc_address: Arc<str>,
    },
    /// An observer gets a vote.
    Promote(ControllerId),
    /// It is out.
    Remove(ControllerId),
}

/// Where controllers are reached and what they are, as the leader knows it. Writes what the cluster doesn't know yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnowControllers {
    /// Those that it knows about.
    pub controllers: Vec<Controller>,
}

impl Control {
    pub(crate) fn change_controller(
        &self,
        ctx: &Ctx,
        request: &ChangeController,
    ) -> Result<Outcome<Self>, Error> {
        let mut changes = Changes::on(self, ctx);
        changes.push(match request {
            ChangeController::Observe { id, grpc_address } => {
                Record::ControllerJoined { id: *id, grpc_address: Arc::clone(grpc_address), is_voter: false }
            }
            ChangeController::Promote(id) => {
                let known = self.image.controller(*id);
                let known =
                    known.ok_or_else(|| Error::VoterNotFound(format!("there is no controller {id}")))?;
                Controller { is_voter: true, ..known.clone() }.record()
            }
            ChangeController::Remove(id) => Record::ControllerLeft { id: *id },
        });
        Ok(changes.finish(false, Reply::Done))
    }

    pub(crate) fn know_controllers(&self, ctx: &Ctx, request: &KnowControllers) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        for controller in &request.controllers {
            if self.image.controller(controller.id) != Some(controller) {
                changes.push(controller.record());
            }
        }
        changes.finish(false, Reply::Done)
    }
}
