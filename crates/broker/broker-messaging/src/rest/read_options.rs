//! The parameters that a page and an event stream have in common.

use semel_proto::v1::{Isolation, list_offsets_request::Position};

use crate::rest::{parameters::Parameters, problem::Problem, record_json::Encoding};

const LIMIT_MAX: usize = 10_000;

pub(crate) struct ReadOptions {
    pub(crate) start: Start,
    pub(crate) limit: Option<usize>,
    pub(crate) isolation: Isolation,
    pub(crate) encoding: Encoding,
}

/// The parameter `offset`.
#[derive(Clone, Copy)]
pub(crate) enum Start {
    Offset(i64),
    Named(Position),
}

impl ReadOptions {
    pub(crate) fn of(parameters: &Parameters) -> Result<Self, Problem> {
        let named =
            parameters.choice("offset", [("earliest", Position::Earliest), ("latest", Position::Latest)]);
        let start = match (parameters.number("offset", 0..=i64::MAX), named) {
            (Ok(Some(offset)), _) => Start::Offset(offset),
            (_, Ok(position)) => Start::Named(position),
            _ => {
                return Err(Problem::invalid(
                    "offset must be earliest, latest, or an integer that is not negative",
                ));
            }
        };
        Ok(Self {
            start,
            limit: parameters.number("limit", 1..=LIMIT_MAX)?,
            isolation: parameters.choice(
                "isolation",
                [
                    ("read_committed", Isolation::ReadCommitted),
                    ("read_uncommitted", Isolation::ReadUncommitted),
                ],
            )?,
            encoding: Encoding::of(parameters)?,
        })
    }
}
