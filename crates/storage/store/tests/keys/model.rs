//! Any history of appends, transactions, removals, truncations and power cuts, against a list of all records.

use std::collections::BTreeSet;

use proptest::prelude::*;
use semel_log::CleanupPolicy;
use semel_model::EpochEnd;

use super::*;

const KEYS: u64 = 40;
const WINDOWS: [Millis; 3] = [Millis(300), Millis(1000), Millis(5000)];

#[derive(Clone, Debug)]
enum Action {
    /// Of the keys that are free, in the transaction of this producer.
    Append(BTreeSet<u64>, Option<i64>),
    End(i64, Outcome),
    Seal,
    Merge,
    Expire,
    Filters(bool),
    Flush,
    Wait(i64),
    Window(Millis),
    Truncate(i64),
    DeleteRecords,
    Retain,
    Compact,
}

/// Each with the number of operations of the disk after which the power goes, if it does.
fn actions() -> impl Strategy<Value = Vec<(Action, Option<u64>)>> {
    let (producer, outcome) = (|| 1..3_i64, prop::sample::select(vec![Outcome::Commit, Outcome::Abort]));
    let action = prop_oneof![
        12 => (prop::collection::btree_set(0..KEYS, 1..3), prop::option::of(producer()))
            .prop_map(|(keys, producer)| Action::Append(keys, producer)),
        4 => (producer(), outcome).prop_map(|(producer, outcome)| Action::End(producer, outcome)),
        10 => Just(Action::Seal),
        4 => Just(Action::Merge),
        1 => Just(Action::Expire),
        1 => any::<bool>().prop_map(Action::Filters),
        4 => Just(Action::Flush),
        2 => (1..250_i64).prop_map(Action::Wait),
        1 => prop::sample::select(WINDOWS.to_vec()).prop_map(Action::Window),
        1 => (1..8_i64).prop_map(Action::Truncate),
        1 => prop::sample::select(vec![Action::DeleteRecords, Action::Retain, Action::Compact]),
    ];
    prop::collection::vec((action, prop::option::weighted(0.06, 0..14_u64)), 0..200)
}

#[derive(Clone, Debug)]
struct Record {
    key: u64,
    offset: Offset,
    transaction: Option<ProducerId>,
    appended: Timestamp,
    /// Until then it must be known.
    deadline: Timestamp,
    /// Its abort marker was truncated. The coordinator has decided, so the key may be free already.
    is_doomed: bool,
}

struct Model {
    node: Node,
    records: Vec<Record>,
    markers: Vec<(Offset, ProducerId, Outcome)>,
    /// Records below were removed, as only committed ones are: no truncation goes there.
    floor: Offset,
}

impl Model {
    /// `None`: its transaction is open.
    fn outcome(&self, record: &Record) -> Option<Outcome> {
        let Some(producer_id) = record.transaction else { return Some(Outcome::Commit) };
        let marker = self.markers.iter().find(|(at, by, _)| *at > record.offset && *by == producer_id);
        marker.map(|(_, _, outcome)| *outcome)
    }

    /// Whether it ran without an error.
    fn act(&mut self, action: &Action) -> bool {
        let (now, node) = (self.node.now, &mut self.node);
        match *action {
            Action::Append(ref keys, producer) => self.append(keys, producer.map(ProducerId)),
            Action::End(producer, outcome) => self.end(ProducerId(producer), outcome),
            Action::Seal => node.keys().seal(now).is_ok(),
            Action::Merge => node.keys().merge(now, &mut || true).is_ok(),
            Action::Expire => node.keys().expire(now).is_ok(),
            Action::Filters(in_memory) => {
                node.keys().fit_filters(if in_memory { 1 << 20 } else { 0 }).is_ok()
            }
            Action::Flush => node.store.log.flush().is_ok(),
            Action::Wait(millis) => {
                node.now = now.plus(Millis(millis));
                true
            }
            Action::Window(window) => {
                node.window = window;
                for record in self.records.iter_mut().filter(|record| now < record.deadline) {
                    record.deadline = record.deadline.max(record.appended.plus(window));
                }
                node.store.keep_keys(1, window, &node.budget, now).is_ok()
            }
            Action::Truncate(count) => {
                let end_offset = node.end().plus(-count).max(self.floor);
                end_offset >= node.end()
                    || node.store.diverged(EpochEnd { leader_epoch: LeaderEpoch(0), end_offset }, now).is_ok()
            }
            Action::DeleteRecords | Action::Retain | Action::Compact => self.remove(action).is_some(),
        }
    }

    fn append(&mut self, keys: &BTreeSet<u64>, transaction: Option<ProducerId>) -> bool {
        let Node { now, window, .. } = self.node;
        let Ok(taken) = self.node.store.find_keys(&Vec::from_iter(keys.iter().map(|key| keyed(*key))), now)
        else {
            return false;
        };
        let is_free = |(index, _): &(usize, u64)| taken.iter().all(|original| original.index != *index);
        let free: Vec<u64> = keys.iter().copied().enumerate().filter(is_free).map(|(_, key)| key).collect();
        self.records.extend(free.iter().zip(self.node.end().0..).map(|(key, offset)| Record {
            key: *key,
            offset: Offset(offset),
            transaction,
            appended: now,
            deadline: now.plus(window),
            is_doomed: false,
        }));
        free.is_empty() || self.node.copy(batch(free, transaction, now)).is_ok()
    }

    fn end(&mut self, producer_id: ProducerId, wanted: Outcome) -> bool {
        let is_open =
            |record: &&Record| record.transaction == Some(producer_id) && self.outcome(record).is_none();
        let is_doomed = self.records.iter().filter(is_open).any(|record| record.is_doomed);
        let outcome = if is_doomed { Outcome::Abort } else { wanted };
        self.markers.push((self.node.end(), producer_id, outcome));
        self.node.copy(marker(producer_id, outcome, self.node.now)).is_ok()
    }

    fn remove(&mut self, how: &Action) -> Option<()> {
        let (end, now, store) = (self.node.end(), self.node.now, &mut self.node.store);
        store.log.roll(now, &|| store.replica.snapshot_rows()).ok()?;
        store.log.flush().ok()?;
        store.leader_moved(end, Offset::ZERO).ok()?;
        self.floor = end;
        let (stable, compact) = (store.replica.last_stable_offset(), matches!(how, Action::Compact));
        let cleanup_policy = CleanupPolicy { delete: !compact, compact };
        store.log.set_config(semel_log::Config {
            cleanup_policy,
            retention_bytes: Some(0),
            ..store.log.config().clone()
        });
        match how {
            Action::DeleteRecords => _ = store.leader_moved(end, end).ok()?,
            Action::Retain => {
                store.log.enforce_retention(now, stable, &|| store.replica.snapshot_rows()).ok()?;
                store.replica.log_start_moved(store.log.log_start_offset());
            }
            _ => {
                let Some(plan) = store.plan_compaction(now, 1 << 12, [1, 2], true).ok()? else {
                    return Some(());
                };
                store.install_compacted(plan.run(&mut || true).ok()?, Offset::ZERO).ok()?;
            }
        }
        Some(())
    }

    fn forget_what_the_log_lost(&mut self) {
        let end = self.node.end();
        let aborted: Vec<bool> =
            self.records.iter().map(|one| self.outcome(one) == Some(Outcome::Abort)).collect();
        self.records.iter_mut().zip(aborted).for_each(|(record, is_aborted)| record.is_doomed |= is_aborted);
        self.records.retain(|record| record.offset < end);
        self.markers.retain(|(offset, ..)| *offset < end);
    }

    fn check(&self) {
        let found = self.node.store.find_keys(&Vec::from_iter((0..KEYS).map(keyed)), self.node.now).unwrap();
        for original in &found {
            let record = self.records.iter().find(|record| record.offset == original.offset).unwrap();
            assert_eq!(record.key, original.index as u64);
            assert_ne!(self.outcome(record), Some(Outcome::Abort), "{record:?} is not free");
            let open = record.transaction.filter(|_| self.outcome(record).is_none());
            assert_eq!(original.open_transaction, open, "{record:?}");
        }
        for record in
            self.records.iter().filter(|record| self.node.now < record.deadline && !record.is_doomed)
        {
            assert!(found.iter().any(|original| original.offset == record.offset), "{record:?} is forgotten");
        }
        assert!(!self.node.keys().is_damaged() && !self.node.keys().is_missing_keys());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_key_is_known_until_its_window_ends_unless_it_was_aborted_or_truncated(
        seed in any::<u64>(),
        memory_bytes in prop::sample::select(vec![0, 1 << 20, 1 << 20]),
        actions in actions(),
    ) {
        let node = Node::new(seed, KeyLimits { memory_bytes, ..AMPLE }, WINDOWS[2]);
        let mut model = Model { node, records: Vec::new(), markers: Vec::new(), floor: Offset::ZERO };
        for (action, power_cut) in &actions {
            power_cut.inspect(|operations| model.node.disk.halt_after(*operations));
            let is_done = model.act(action);
            if power_cut.is_some() {
                model.node.power_cut();
            } else {
                assert!(is_done, "{action:?} failed");
            }
            model.forget_what_the_log_lost();
            model.check();
        }

        // A shorter window moves the start of older keys forward, by the longer one at the most.
        let mut node = model.node;
        node.now = node.now.plus(WINDOWS[2]).plus(WINDOWS[2]);
        assert_eq!(node.find(0..KEYS), [None; KEYS as usize]);
        node.keys().seal(node.now).unwrap();
        node.keys().expire(node.now).unwrap();
        assert_eq!((node.runs(), node.budget.memory_bytes(), node.budget.disk_bytes()), (Vec::new(), 0, 0));
    }
}
