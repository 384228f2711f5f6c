//! A request to move a mirror's topics, what it calls for in each phase, and how it can end.

use std::time::Duration;

use semel_metadata::{
    ClusterImage,
    mirror::{Mirror, Phase},
};

use crate::proof::Obstacles;

const QUIET_MAX: Duration = Duration::from_secs(60);

/// A cutover or a rollback.
#[derive(Clone, Copy, Debug, Default)]
pub struct Request {
    /// Move the topics back to the source.
    pub rollback: bool,
    /// Return the evidence, and move nothing.
    pub dry_run: bool,
    /// Promote the topics without the source, and abort their open transactions.
    pub force: bool,
    /// For how long no end offset and no group offset may move, at most 60 s. By default 2 s, and longer after pauses of the source's producers.
    pub quiet: Option<Duration>,
}

/// An attempt that has succeeded.
#[derive(Debug)]
pub enum Outcome {
    /// The topics have moved with this evidence, or would have but for a dry run.
    Moved(Vec<u8>),
    /// An earlier attempt has moved them.
    AlreadyMoved,
}

/// An attempt that has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another attempt would fail too.
    #[error("{0}")]
    Refused(String),
    /// Another attempt may succeed.
    #[error("waiting for {}", .0.join("; "))]
    Waiting(Vec<String>),
}

impl Error {
    pub(super) fn waiting_for(what: impl Into<String>) -> Self {
        Self::Waiting(vec![what.into()])
    }
}

impl From<String> for Error {
    fn from(problem: String) -> Self {
        Self::waiting_for(format!("this to be resolved: {problem}"))
    }
}

impl From<Obstacles> for Error {
    fn from(obstacles: Obstacles) -> Self {
        Self::Waiting(obstacles.lines())
    }
}

/// What an attempt does.
pub(super) enum Action {
    None,
    Prove,
    Force,
    Reopen,
    CopyBack,
}

impl Request {
    pub(super) fn action(self, image: &ClusterImage, name: &str, mirror: &Mirror) -> Result<Action, Error> {
        let stopped = image
            .topics_of_mirror(name)
            .find_map(|(topic, mirrored)| Some((&topic.name, mirrored.stopped.as_ref()?)));
        Err(Error::Refused(match (self.rollback, mirror.phase) {
            _ if self.quiet > Some(QUIET_MAX) => {
                format!("the quiet time must be at most {} ms", QUIET_MAX.as_millis())
            }
            _ if self.force && (self.rollback || self.quiet.is_some()) => {
                "only a cutover can be forced, and it has no quiet time".to_owned()
            }
            (true, Phase::RolledBack)
            | (false, Phase::Promoted | Phase::CopyingBack | Phase::RollingBack) => {
                return Ok(Action::None);
            }
            (false, Phase::RolledBack) => format!(
                "mirror {name} was rolled back: to move again, delete it with its topics and create it again"
            ),
            (true, phase) if phase.precedes_cutover() => {
                format!("mirror {name} has not been cut over, so the source still has everything")
            }
            _ if image.topics_of_mirror(name).next().is_none() => {
                format!("mirror {name} has no topics: see `semel mirror describe {name}`")
            }
            _ if self.force => return Ok(Action::Force),
            (_, Phase::Forcing) => {
                format!("a forced cutover of mirror {name} was interrupted: repeat it with --force")
            }
            _ if mirror.is_forced => {
                format!("mirror {name} cannot be rolled back, because its cutover was forced")
            }
            _ if let Some(alarm) = &mirror.alarm => {
                format!("mirror {name} cannot be rolled back with the same offsets: {alarm}")
            }
            _ if let Some((topic, why)) = stopped => format!("topic {topic} is stopped: {why}"),
            _ if mirror.spec.paused => format!("mirror {name} is paused: run `semel mirror resume {name}`"),
            (_, Phase::Promoted) if self.dry_run => {
                format!("nothing is being copied back yet: run `semel mirror copy-back {name}` first")
            }
            (_, Phase::Promoted) => return Ok(Action::CopyBack),
            (_, Phase::Promoting | Phase::RollingBack) => return Ok(Action::Reopen),
            _ => return Ok(Action::Prove),
        }))
    }
}
