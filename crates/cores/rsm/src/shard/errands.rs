//! Work outside the log that committed state calls for: what is owed, what is being done, what waits for another try.
//!
//! Each look at what is owed costs as much as has changed since the last one, however many transactions are stuck.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use imbl::{OrdSet, ordset::DiffItem};
use semel_model::{Backoff, MetadataIndex};

/// Calls of one lane at a time.
const LANE_CALLS: usize = 4;
/// Effects of one call.
const CALL_EFFECTS: usize = 1000;
/// Before an effect that failed is tried again.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_secs(2) };

/// No effect is in two calls at a time. Times are the monotonic clock's.
///
/// What is owed is in one of three places: `under_way`, `ready` or `resting`.
#[derive(Debug)]
pub(crate) struct Errands<E: Ord + Clone> {
    /// All that was owed at the last look.
    owed: OrdSet<E>,
    calls: BTreeMap<u64, Call<E>>,
    next_call: u64,
    under_way: BTreeSet<E>,
    /// By lane, what only waits for one of its calls to end.
    ready: BTreeMap<u64, BTreeSet<E>>,
    /// Which metadata the lanes are of.
    sorted_by: MetadataIndex,
    /// Until when something is left alone.
    resting: BTreeSet<(Duration, E)>,
    /// What calls did not settle: how often, and until when it rests or rested.
    failed: BTreeMap<E, (u32, Duration)>,
    /// How many calls each lane has.
    lanes: BTreeMap<u64, usize>,
}

#[derive(Debug)]
struct Call<E> {
    lane: u64,
    effects: Vec<E>,
    /// Requests that it resulted in and that are not committed yet; `None` until it has ended.
    open: Option<usize>,
}

impl<E: Ord + Clone> Errands<E> {
    pub(crate) fn new() -> Self {
        Self {
            owed: OrdSet::new(),
            calls: BTreeMap::new(),
            next_call: 0,
            under_way: BTreeSet::new(),
            ready: BTreeMap::new(),
            sorted_by: MetadataIndex::ZERO,
            resting: BTreeSet::new(),
            failed: BTreeMap::new(),
            lanes: BTreeMap::new(),
        }
    }

    /// The calls to make now, of all that is owed. Lanes follow from the metadata at `index`.
    pub(crate) fn due(
        &mut self,
        now: Duration,
        owed: OrdSet<E>,
        index: MetadataIndex,
        lane_of: impl Fn(&E) -> u64,
    ) -> Vec<(u64, Vec<E>)> {
        if self.sorted_by != index {
            self.sorted_by = index;
            for effect in std::mem::take(&mut self.ready).into_values().flatten() {
                self.ready.entry(lane_of(&effect)).or_default().insert(effect);
            }
        }
        self.look(owed, &lane_of);
        while self.resting.first().is_some_and(|(until, _)| *until <= now)
            && let Some((_, effect)) = self.resting.pop_first()
        {
            self.ready.entry(lane_of(&effect)).or_default().insert(effect);
        }
        let mut due = Vec::new();
        for (lane, ready) in &mut self.ready {
            while !ready.is_empty() && self.lanes.get(lane).is_none_or(|calls| *calls < LANE_CALLS) {
                let effects: Vec<E> = std::iter::from_fn(|| ready.pop_first()).take(CALL_EFFECTS).collect();
                let number = self.next_call;
                self.next_call += 1;
                *self.lanes.entry(*lane).or_default() += 1;
                self.under_way.extend(effects.iter().cloned());
                self.calls.insert(number, Call { lane: *lane, effects: effects.clone(), open: None });
                due.push((number, effects));
            }
        }
        self.ready.retain(|_, ready| !ready.is_empty());
        due
    }

    /// Takes in what has changed since the last look.
    fn look(&mut self, owed: OrdSet<E>, lane_of: impl Fn(&E) -> u64) {
        let before = std::mem::replace(&mut self.owed, owed);
        for change in before.diff(&self.owed) {
            match change {
                DiffItem::Add(effect) => {
                    let rests = self
                        .failed
                        .get(effect)
                        .is_some_and(|(_, until)| self.resting.contains(&(*until, effect.clone())));
                    if !rests && !self.under_way.contains(effect) {
                        self.ready.entry(lane_of(effect)).or_default().insert(effect.clone());
                    }
                }
                DiffItem::Remove(effect) => {
                    for ready in self.ready.values_mut() {
                        ready.remove(effect);
                    }
                    // Owed again later it is a new one.
                    if let Some((_, until)) = self.failed.remove(effect) {
                        self.resting.remove(&(until, effect.clone()));
                    }
                }
            }
        }
    }

    /// A call has ended, with so many requests; each is told by [`settled`](Self::settled) when it has ended too.
    pub(crate) fn performed(&mut self, call: u64, requests: usize, now: Duration, owed: &OrdSet<E>) {
        if let Some(known) = self.calls.get_mut(&call) {
            known.open = Some(requests);
            if requests == 0 {
                self.finish(call, now, owed);
            }
        }
    }

    /// One of a call's requests was committed or came to nothing.
    pub(crate) fn settled(&mut self, call: u64, now: Duration, owed: &OrdSet<E>) {
        let Some(open) = self.calls.get_mut(&call).and_then(|call| call.open.as_mut()) else { return };
        *open = open.saturating_sub(1);
        if *open == 0 {
            self.finish(call, now, owed);
        }
    }

    /// What is still owed after it is left alone for a while.
    fn finish(&mut self, call: u64, now: Duration, owed: &OrdSet<E>) {
        let Some(Call { lane, effects, .. }) = self.calls.remove(&call) else { return };
        if let Some(calls) = self.lanes.get_mut(&lane) {
            *calls -= 1;
            if *calls == 0 {
                self.lanes.remove(&lane);
            }
        }
        for effect in effects {
            self.under_way.remove(&effect);
            if owed.contains(&effect) {
                let tries = self.failed.get(&effect).map_or(0, |(tries, _)| *tries);
                let pause = BACKOFF.delay(tries + 1);
                self.failed.insert(effect.clone(), (tries + 1, now + pause));
                self.resting.insert((now + pause, effect));
            } else {
                // It may be owed again before the next look, which must take it for a new one.
                self.owed.remove(&effect);
                self.failed.remove(&effect);
            }
        }
    }

    /// When something that was left alone is due again.
    pub(crate) fn next_at(&self) -> Option<Duration> {
        self.resting.first().map(|(until, _)| *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INDEX: MetadataIndex = MetadataIndex(1);

    #[test]
    fn nothing_is_done_twice_at_a_time_and_failures_wait() {
        let ms = Duration::from_millis;
        let owed = |effects: &[u64]| effects.iter().copied().collect::<OrdSet<u64>>();
        let mut errands = Errands::new();
        let lane = |effect: &u64| effect / 10;
        assert_eq!(errands.due(ms(0), owed(&[1, 2, 11]), INDEX, lane), [(0, vec![1, 2]), (1, vec![11])]);
        assert_eq!(errands.due(ms(1), owed(&[1, 2, 3, 11]), INDEX, lane), [(2, vec![3])]);
        // 1 was settled, 2 was not.
        errands.performed(0, 1, ms(2), &owed(&[]));
        assert!(
            errands.due(ms(2), owed(&[1, 2, 3, 11]), INDEX, lane).is_empty(),
            "its request is on its way"
        );
        errands.settled(0, ms(3), &owed(&[2, 3, 11]));
        assert_eq!(errands.next_at(), Some(ms(23)));
        assert!(errands.due(ms(22), owed(&[2, 3, 11]), INDEX, lane).is_empty());
        // The next transaction of the same producer owes no patience.
        assert_eq!(errands.due(ms(22), owed(&[1, 2, 3, 11]), INDEX, lane), [(3, vec![1])]);
        assert_eq!(errands.due(ms(23), owed(&[1, 2, 3, 11]), INDEX, lane), [(4, vec![2])]);
        errands.performed(4, 0, ms(30), &owed(&[2, 3]));
        assert_eq!(errands.next_at(), Some(ms(70)), "twice as long");
    }

    #[test]
    fn what_is_settled_and_owed_again_between_two_looks_is_done_again() {
        let (mut errands, owed, now) = (Errands::new(), OrdSet::unit(1), Duration::ZERO);
        assert_eq!(errands.due(now, owed.clone(), INDEX, |_| 0), [(0, vec![1])]);
        errands.performed(0, 0, now, &OrdSet::new());
        assert_eq!(errands.due(now, owed, INDEX, |_| 0), [(1, vec![1])]);
    }

    #[test]
    fn a_lane_has_few_calls_and_holds_up_no_other() {
        let mut errands = Errands::new();
        let now = Duration::ZERO;
        let mut owed = OrdSet::new();
        let mut calls = 0;
        for effect in 0..10_u64 {
            owed.insert(effect);
            calls += errands.due(now, owed.clone(), INDEX, |_| 1).len();
        }
        assert_eq!(calls, LANE_CALLS);
        // What was paused and finds its lane full again wakes nobody.
        errands.performed(0, 0, now, &owed);
        assert_eq!(errands.due(Duration::from_millis(1), owed.clone(), INDEX, |_| 1).len(), 1);
        assert_eq!(errands.next_at(), Some(BACKOFF.first));
        assert!(errands.due(BACKOFF.first, owed.clone(), INDEX, |_| 1).is_empty());
        assert_eq!(errands.next_at(), None);
        owed.insert(99);
        assert_eq!(
            errands.due(BACKOFF.first, owed.clone(), INDEX, |effect| 1 + effect / 99),
            [(5, vec![99])]
        );
        // The partitions of what waits have another leader now.
        assert_eq!(errands.due(BACKOFF.first, owed, MetadataIndex(2), |_| 7), [(6, vec![0])]);
    }

    proptest::proptest! {
        /// Whatever is owed is done sooner or later, and never by two calls at a time.
        #[test]
        fn all_that_is_owed_is_done(steps in proptest::collection::vec((0_u64..12, 0_u8..4), 1..80)) {
            let mut errands = Errands::new();
            let (mut owed, mut now) = (OrdSet::new(), Duration::ZERO);
            let mut under_way: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
            for (effect, step) in steps {
                now += Duration::from_millis(7);
                match step {
                    0 => drop(owed.insert(effect)),
                    1 => drop(owed.remove(&effect)),
                    // A call ends, and has settled the first of its effects.
                    _ => if let Some((call, effects)) = under_way.pop_first() {
                        if step == 2 {
                            owed.remove(&effects[0]);
                        }
                        errands.performed(call, 0, now, &owed);
                    }
                }
                for (call, effects) in errands.due(now, owed.clone(), INDEX, |effect| effect % 3) {
                    for effect in &effects {
                        assert!(owed.contains(effect));
                        assert!(!under_way.values().any(|others| others.contains(effect)));
                    }
                    under_way.insert(call, effects);
                }
            }
            while !owed.is_empty() {
                for (call, effects) in std::mem::take(&mut under_way) {
                    for effect in &effects {
                        owed.remove(effect);
                    }
                    errands.performed(call, 0, now, &owed);
                }
                now += BACKOFF.max;
                under_way.extend(errands.due(now, owed.clone(), INDEX, |effect| effect % 3));
                assert!(owed.is_empty() || !under_way.is_empty(), "{owed:?} is forgotten");
            }
        }
    }
}
