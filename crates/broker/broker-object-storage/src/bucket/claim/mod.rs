//! Decides from the markers in the store whether this cluster, and only this one, uses the prefix. No I/O and no clock.
//!
//! A broker writes a marker only while the controllers confirm that it is unfenced. So every such member must have one. It renews its
//! marker whenever any other marker is new or has changed, which asks that marker's broker to do the same. One that does not answer is
//! from a broker that ended, however the metadata has been recovered or rebuilt since. One that keeps answering is another cluster's.
//! Until that is known, writes continue, because objects have unique names, and deletes wait.

mod marker;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_model::BrokerId;
use tokio::time::Instant;

pub(crate) use self::marker::{Claimant, MARKERS_DIR, Marker};

/// One renewal may have been in flight when its broker was fenced.
const CONFLICT_RENEWALS: u32 = 2;
/// The longest wait for a new member's first marker.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Writes and deletes are allowed.
    Exclusive,
    /// A broker has just started or stopped: only writes are allowed.
    Unsettled,
    /// This member is new to the store, and has not written its marker yet.
    Awaiting(BrokerId),
    /// This member's marker is overdue.
    Missing(BrokerId),
    /// This broker's own markers have disappeared.
    Emptied,
    /// The metadata lists tiered objects, and the store has none.
    WrongStore,
    /// A broker with this id renews its marker, and is not a member.
    Conflict(BrokerId),
}

/// What one broker remembers of earlier listings.
#[derive(Default)]
pub(crate) struct Claim {
    /// Whether this broker has stored a marker.
    pub(crate) has_written: bool,
    /// Whether an outsider's marker is new or has changed since this broker's last renewal.
    pub(crate) is_challenged: bool,
    outsiders: BTreeMap<Claimant, Outsider>,
    missing_since: BTreeMap<Claimant, Instant>,
}

/// A claimant that is not a member.
struct Outsider {
    sequence: u64,
    renewals: u32,
    /// `None` once it counts as stopped.
    unchanged_since: Option<Instant>,
}

impl Claim {
    /// `members` must be at least as new as the listing. `interval` is this broker's own.
    pub(crate) fn judge(
        &mut self,
        me: Claimant,
        members: &BTreeSet<Claimant>,
        markers: &BTreeSet<Marker>,
        interval: Duration,
        now: Instant,
    ) -> Verdict {
        let newest = newest(markers);
        self.outsiders.retain(|one, _| newest.contains_key(one) && !members.contains(one));
        for marker in newest.values().filter(|marker| !members.contains(&marker.claimant)) {
            let new = Outsider { sequence: marker.sequence, renewals: 0, unchanged_since: Some(now) };
            self.is_challenged |=
                self.outsiders.get(&marker.claimant).is_none_or(|one| one.sequence < marker.sequence);
            self.outsiders.entry(marker.claimant).or_insert(new).observe(marker, now);
        }
        let missing = members.iter().filter(|one| !newest.contains_key(one));
        self.missing_since =
            missing.map(|one| (*one, self.missing_since.get(one).copied().unwrap_or(now))).collect();

        let timeout = silence(interval).min(JOIN_TIMEOUT);
        let is_new = |one: &&Claimant| newest.keys().all(|other| other.broker != one.broker);
        if !newest.contains_key(&me) {
            if self.has_written { Verdict::Emptied } else { Verdict::Awaiting(me.broker) }
        } else if let Some((one, _)) =
            self.outsiders.iter().find(|(_, one)| one.renewals >= CONFLICT_RENEWALS)
        {
            Verdict::Conflict(one.broker)
        } else if let Some((one, _)) = self.missing_since.iter().find(|(_, since)| now - **since >= timeout) {
            Verdict::Missing(one.broker)
        } else if let Some(one) = self.missing_since.keys().find(is_new) {
            Verdict::Awaiting(one.broker)
        } else if self.is_exclusive(members, markers) {
            Verdict::Exclusive
        } else {
            Verdict::Unsettled
        }
    }

    /// Whether every member has a marker, and all other markers are known to have stopped.
    pub(crate) fn is_exclusive(&self, members: &BTreeSet<Claimant>, markers: &BTreeSet<Marker>) -> bool {
        let newest = newest(markers);
        members.iter().all(|one| newest.contains_key(one))
            && newest.values().all(|marker| members.contains(&marker.claimant) || self.has_stopped(marker))
    }

    /// Restarts the timers after a failed request: the others may have been unable to write too.
    pub(crate) fn interrupt(&mut self, now: Instant) {
        let running = self.outsiders.values_mut().filter_map(|one| one.unchanged_since.as_mut());
        running.chain(self.missing_since.values_mut()).for_each(|since| *since = now);
    }

    /// The markers that this broker deletes. Its first one stays, because a listing that overlaps a renewal may miss the others.
    /// Those of other broker ids stay too: a fenced broker that returns would take their absence for an emptied store.
    pub(crate) fn obsolete(&self, me: Claimant, markers: &BTreeSet<Marker>) -> Vec<Marker> {
        let mut obsolete: Vec<_> = markers.iter().filter(|one| one.claimant == me).skip(1).copied().collect();
        obsolete.pop();
        obsolete
            .extend(markers.iter().filter(|one| one.claimant.broker == me.broker && self.has_stopped(one)));
        obsolete
    }

    fn has_stopped(&self, marker: &Marker) -> bool {
        let outsider = self.outsiders.get(&marker.claimant);
        outsider.is_some_and(|one| one.unchanged_since.is_none() && marker.sequence <= one.sequence)
    }
}

impl Outsider {
    fn observe(&mut self, marker: &Marker, now: Instant) {
        if marker.sequence > self.sequence {
            *self = Self {
                sequence: marker.sequence,
                renewals: self.renewals.saturating_add(1),
                unchanged_since: Some(now),
            };
        } else if self.unchanged_since.is_some_and(|since| now - since >= silence(marker.interval)) {
            (self.renewals, self.unchanged_since) = (0, None);
        }
    }
}

/// The time without a renewal after which a claimant counts as stopped.
fn silence(interval: Duration) -> Duration {
    interval * 3 + Duration::from_secs(2)
}

fn newest(markers: &BTreeSet<Marker>) -> BTreeMap<Claimant, Marker> {
    markers.iter().map(|marker| (marker.claimant, *marker)).collect()
}
