//! The lag over time of the groups that one session has looked at.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use serde::Serialize;

use super::traffic::{POINT_INTERVAL_MIN, POINTS_MAX};

/// The group that was looked at longest ago makes way for a further one.
const GROUPS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct LagHistory {
    /// With the monotonic time of the last point.
    groups: BTreeMap<String, (Duration, VecDeque<Point>)>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Point {
    pub(super) time: i64,
    pub(super) lag: i64,
}

impl LagHistory {
    /// Returns all points of the group.
    pub(super) fn add(&mut self, group: &str, now: Duration, point: Option<Point>) -> Vec<Point> {
        if self.groups.len() >= GROUPS_MAX
            && !self.groups.contains_key(group)
            && let Some(oldest) = self.groups.iter().min_by_key(|(_, (at, _))| *at).map(|(id, _)| id.clone())
        {
            self.groups.remove(&oldest);
        }
        let (at, points) = self.groups.entry(group.to_owned()).or_default();
        if let Some(point) = point.filter(|_| points.is_empty() || now >= *at + POINT_INTERVAL_MIN) {
            if points.len() == POINTS_MAX {
                points.pop_front();
            }
            points.push_back(point);
            *at = now;
        }
        points.iter().copied().collect()
    }
}
