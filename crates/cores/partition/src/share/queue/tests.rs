use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use expect_test::{Expect, expect};
use proptest::prelude::*;

use super::*;

const LIMITS: Limits =
    Limits { lock: Duration::from_secs(30), deliveries: 3, window: 20, has_dead_letters: false };

/// A queue with its log, its clock and what its coordinator has.
struct World {
    queue: Queue,
    log: Vec<Batch>,
    log_start: Offset,
    now: Duration,
    kept: Progress,
}

impl World {
    fn new() -> Self {
        let (queue, kept) = (Queue::new(LIMITS, Offset(0), &[]), Progress::at(Some(Offset(0))));
        Self { queue, log: Vec::new(), log_start: Offset(0), now: Duration::ZERO, kept }
    }

    /// As a broker does it.
    fn fetch(&mut self, member: &str, records: i64, is_exact: bool) -> Vec<Acquired> {
        self.queue.expire(self.now);
        for _ in 0..=self.log.len() {
            let Some(from) = self.queue.next_offset(self.log_start) else { break };
            let batches = self.log.iter().copied().filter(|batch| batch.last >= from);
            let got = self.queue.acquire(
                &member.into(),
                self.now,
                Wanted { records, is_exact, run: i64::MAX, has_others: false },
                from,
                batches,
            );
            if !got.is_empty() {
                return got;
            }
        }
        Vec::new()
    }

    fn store(&mut self) {
        if let Some((version, progress)) = self.queue.unstored() {
            self.kept = progress;
            self.queue.stored(version);
        }
    }

    fn fail_over(&mut self) {
        // Through the fields in which it is stored.
        let runs = self
            .kept
            .runs
            .iter()
            .map(|run| Run::of(run.first.0, run.last.0, run.delivery_state(), run.deliveries));
        self.queue = Queue::new(self.queue.limits(), self.kept.start.unwrap(), &runs.collect::<Vec<_>>());
    }

    fn line(&mut self, words: &[&str]) -> Option<String> {
        let range = |word: &str| {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            (Offset(first.parse().unwrap()), Offset(last.parse().unwrap()))
        };
        match *words {
            [kind @ ("records" | "marker"), offsets] => {
                let (first, last) = range(offsets);
                self.log.push(Batch { first, last, is_for_members: kind == "records" });
            }
            ["delete", before] => self.log_start = range(before).0,
            ["wait", seconds] => self.now += Duration::from_secs(seconds.parse().unwrap()),
            ["dead", "letters"] => self.queue.set_limits(Limits { has_dead_letters: true, ..LIMITS }),
            ["letters", "before", end] => {
                let due = self.queue.due();
                self.queue.archive(&due, range(end).0);
                let due = due
                    .iter()
                    .map(|one| format!("{}-{} ×{} {:?}", one.first, one.last, one.deliveries, one.cause));
                return Some(format!("[{}]", due.collect::<Vec<_>>().join(", ")));
            }
            ["doubt"] => self.queue.doubt(),
            ["fail", "over"] => self.fail_over(),
            ["store"] => {
                self.store();
                let runs = self.kept.runs.iter().map(|run| {
                    let fate = if run.is_done { "done".to_owned() } else { format!("×{}", run.deliveries) };
                    format!(
                        " {}-{} {fate}{}",
                        run.first,
                        run.last,
                        if run.is_archiving { " archiving" } else { "" }
                    )
                });
                return Some(format!("from {}{}", self.kept.start_offset(), runs.collect::<String>()));
            }
            [member, "goes"] => drop(self.queue.release_all(member)),
            [member, how @ ("takes" | "exactly"), count] => {
                let got = self.fetch(member, count.parse().unwrap(), how == "exactly");
                let got = got.iter().map(|one| format!("{}-{} ×{}", one.first, one.last, one.deliveries));
                return Some(format!("[{}]", got.collect::<Vec<_>>().join(", ")));
            }
            [member, ref said @ ..] => {
                let said = said.chunks(2).map(|pair| {
                    let (first, last) = range(pair[1]);
                    let verdict = match pair[0] {
                        "accepts" => Verdict::Done,
                        "rejects" => Verdict::Reject,
                        "releases" => Verdict::Release,
                        "renews" => Verdict::Renew,
                        other => panic!("{other}"),
                    };
                    Acknowledgement { first, last, verdict }
                });
                let refused = self.queue.acknowledge(member, self.now, &said.collect::<Vec<_>>()).err();
                return refused.map(|why| format!("{why:?}"));
            }
            [] => {}
        }
        None
    }
}

/// Each line of the expected text is played, and must be answered as it says behind its arrow.
fn check(script: &Expect) {
    let (mut world, mut told) = (World::new(), String::new());
    for line in script.data().lines().map(str::trim).filter(|line| !line.is_empty()) {
        let line = line.split(" → ").next().unwrap();
        let answer = world.line(&line.split(' ').collect::<Vec<_>>());
        writeln!(told, "{line}{}", answer.map_or_else(String::new, |answer| format!(" → {answer}"))).unwrap();
    }
    script.assert_eq(&told);
}

#[test]
fn members_get_different_records_and_what_comes_back_goes_first() {
    check(&expect![[r#"
        records 0-4
        records 5-9
        records 10-14
        a takes 3 → [0-4 ×1]
        b exactly 3 → [5-7 ×1]
        a accepts 0-1 releases 2 accepts 3-4
        store → from 2 2-2 ×1 3-4 done 5-7 ×1 8-9 ×0
        c takes 4 → [2-2 ×2, 8-14 ×1]
        a takes 1 → []
        b goes
        a takes 1 → [5-7 ×2]
    "#]]);
}

#[test]
fn only_its_member_speaks_of_a_record_and_only_in_time() {
    check(&expect![[r#"
        records 0-9
        a exactly 5 → [0-4 ×1]
        b accepts 0 → InvalidRecordState(Offset(0))
        a accepts 0-1 accepts 4-5 → InvalidRecordState(Offset(5))
        a accepts 3 accepts 0 → InvalidRequest
        a accepts 4-3 → InvalidRequest
        a accepts 50 → InvalidRequest
        wait 29
        a renews 0-1
        wait 1
        a accepts 2 → InvalidRecordState(Offset(2))
        a accepts 0-1
        a accepts 0-1
        b takes 1 → [2-4 ×2, 5-9 ×1]
    "#]]);
}

#[test]
fn a_record_that_nobody_can_handle_is_given_up_alone() {
    check(&expect![[r#"
        records 0-2
        a takes 9 → [0-2 ×1]
        a releases 0-2
        a takes 9 → [0-2 ×2]
        wait 30
        records 3
        a takes 9 → [0-0 ×3]
        a accepts 0
        a takes 9 → [1-1 ×3]
        a goes
        a takes 9 → [2-2 ×3]
        a takes 9 → [3-3 ×1]
        store → from 2 2-2 ×3 3-3 ×1
    "#]]);
}

#[test]
fn one_open_record_holds_the_window() {
    check(&expect![[r#"
        records 0-99
        a takes 1 → [0-19 ×1]
        a accepts 1-19
        b takes 1 → []
        a accepts 0
        b takes 1 → [20-39 ×1]
    "#]]);
}

#[test]
fn markers_holes_and_deleted_records_are_passed_over() {
    check(&expect![[r#"
        marker 0
        records 1000-1001
        marker 1002
        records 1005-1006
        records 5000-5009
        a takes 100 → [1000-1001 ×1, 1005-1006 ×1]
        a releases 1000-1001
        delete 5005
        b takes 100 → []
        a accepts 1005-1006
        b takes 100 → [5005-5009 ×1]
    "#]]);
}

#[test]
fn a_new_leader_hands_out_again_what_was_not_stored_as_done() {
    check(&expect![[r#"
        records 0-9
        a takes 10 → [0-9 ×1]
        a accepts 0-1 accepts 4-5
        store → from 2 2-3 ×1 4-5 done 6-9 ×1
        a accepts 2-3
        fail over
        doubt
        b takes 10 → []
        store → from 2 2-3 ×1 4-5 done 6-9 ×1
        a accepts 6-9 → InvalidRecordState(Offset(6))
        b takes 10 → [2-3 ×2, 6-9 ×2]
    "#]]);
}

#[test]
fn without_a_dead_letter_topic_a_rejected_record_is_done() {
    check(&expect![[r#"
        records 0-2
        a takes 9 → [0-2 ×1]
        a rejects 0-1
        store → from 2 2-2 ×1
        letters before 9 → []
    "#]]);
}

#[test]
fn a_letter_is_due_once_that_is_stored_and_until_its_end_is() {
    check(&expect![[r#"
        dead letters
        records 0-3
        a takes 9 → [0-3 ×1]
        a rejects 0-1 releases 2 accepts 3
        letters before 9 → []
        a takes 9 → [2-2 ×2]
        a goes
        a takes 9 → [2-2 ×3]
        wait 30
        a takes 9 → []
        store → from 0 0-1 ×1 archiving 2-2 ×3 archiving 3-3 done
        letters before 9 → [0-1 ×1 Rejected, 2-2 ×3 DeliveryLimit]
        fail over
        a takes 9 → []
        letters before 1 → [0-1 ×1 Rejected, 2-2 ×3 DeliveryLimit]
        store → from 1 1-1 ×1 archiving 2-2 ×3 archiving 3-3 done
        letters before 9 → [1-1 ×1 Rejected, 2-2 ×3 DeliveryLimit]
        store → from 4
    "#]]);
}

#[test]
fn a_record_without_its_letter_holds_the_window_and_outlasts_retention() {
    check(&expect![[r#"
        dead letters
        records 0-99
        a takes 1 → [0-19 ×1]
        a rejects 0 accepts 1-19
        a accepts 0 → InvalidRecordState(Offset(0))
        delete 50
        a takes 1 → []
        store → from 0 0-0 ×1 archiving 1-49 done
        letters before 1 → [0-0 ×1 Rejected]
        a takes 1 → [50-69 ×1]
    "#]]);
}

proptest! {
    #[test]
    fn every_record_is_accepted_or_gets_a_letter_and_none_comes_back_after_its_letter(
        steps in prop::collection::vec((0..7_u8, 1..12_i64, any::<u32>()), 0..150),
    ) {
        const END: i64 = 60;
        let mut world = World::new();
        world.line(&["dead", "letters"]);
        world.log.extend((0..END).step_by(6).map(|at| Batch { first: Offset(at), last: Offset(at + 5), is_for_members: true }));
        let (mut accepted, mut lettered) = (BTreeSet::new(), BTreeSet::new());
        // At the end everything is accepted, stored and written, until nothing is left.
        let ending = [(3, 0, 0), (0, 9, 0), (4, 0, 0), (5, END, 0)].into_iter().cycle().take(4 * END as usize + 4);
        for (kind, count, bits) in steps.into_iter().chain(ending) {
            match kind {
                0..=2 => for at in world.fetch("a", count, true).iter().flat_map(|one| one.first.0..=one.last.0) {
                    prop_assert!(!lettered.contains(&at), "{} came back", at);
                    let verdicts = [Verdict::Done, Verdict::Reject, Verdict::Release, Verdict::Renew];
                    let verdict = verdicts[bits.rotate_left(at as u32) as usize % 4];
                    let said = [Acknowledgement { first: Offset(at), last: Offset(at), verdict }];
                    prop_assert_eq!(world.queue.acknowledge("a", world.now, &said), Ok(()));
                    accepted.extend((verdict == Verdict::Done).then_some(at));
                },
                3 => world.now += LIMITS.lock,
                4 => world.store(),
                5 => {
                    let (due, end) = (world.queue.due(), world.queue.start.plus(count));
                    lettered.extend(due.iter().flat_map(|one| one.first.0..=one.last.0).filter(|at| *at < end.0));
                    world.queue.archive(&due, end);
                }
                _ => world.fail_over(),
            }
            prop_assert!((0..world.queue.start.0).all(|at| accepted.contains(&at) || lettered.contains(&at)));
        }
        prop_assert_eq!(world.queue.start, Offset(END));
    }
}

/// What is known of a record from outside.
#[derive(Clone, Copy, Default)]
struct Seen {
    holder: Option<(u8, Duration)>,
    deliveries: i16,
    is_accepted: bool,
    is_kept: bool,
}

proptest! {
    #[test]
    fn a_record_has_one_member_and_none_is_lost(
        steps in prop::collection::vec((0..9_u8, 0..3_u8, 1..12_i64, any::<u32>()), 0..150),
    ) {
        let (mut world, mut records, mut end) = (World::new(), BTreeMap::<Offset, Seen>::new(), Offset(0));
        let fetch = |world: &mut World, records: &mut BTreeMap<Offset, Seen>, who: u8, count, is_exact| {
            let got = world.fetch(&who.to_string(), count, is_exact);
            let offsets = || got.iter().flat_map(|one| (one.first.0..=one.last.0).map(move |at| (at, one)));
            assert!(!is_exact || offsets().count() as i64 <= count);
            for (at, one) in offsets() {
                let seen = records.get_mut(&Offset(at)).expect("a record");
                assert!(seen.holder.is_none_or(|(_, until)| until <= world.now) && !seen.is_accepted, "{at}");
                assert!(at < world.queue.start.0 + LIMITS.window);
                (seen.holder, seen.deliveries) = (Some((who, world.now + LIMITS.lock)), one.deliveries);
            }
            got
        };
        for (kind, who, count, bits) in steps {
            match kind {
                0 | 1 => {
                    let first = end.plus(if bits % 5 == 0 { count * 3 } else { 0 });
                    end = first.plus(count);
                    world.log.push(Batch { first, last: end.plus(-1), is_for_members: bits % 7 != 0 });
                    if bits % 7 != 0 {
                        records.extend((first.0..end.0).map(|at| (Offset(at), Seen::default())));
                    }
                }
                2 | 3 => drop(fetch(&mut world, &mut records, who, count, kind == 3)),
                4 | 5 => {
                    let mut said = Vec::new();
                    for (at, seen) in &mut records {
                        let choice = bits.rotate_left(at.0 as u32) % 4;
                        if choice > 0 && seen.holder.is_some_and(|(has, until)| has == who && until > world.now) {
                            let verdict = if choice == 1 { Verdict::Release } else { Verdict::Done };
                            said.push(Acknowledgement { first: *at, last: *at, verdict });
                            (seen.holder, seen.is_accepted) = (None, verdict == Verdict::Done);
                        }
                    }
                    prop_assert_eq!(world.queue.acknowledge(&who.to_string(), world.now, &said), Ok(()));
                }
                6 => world.now += Duration::from_secs(count as u64 * 3),
                7 => {
                    world.store();
                    records.values_mut().for_each(|seen| seen.is_kept = seen.is_accepted);
                }
                _ => {
                    world.fail_over();
                    records.values_mut().for_each(|seen| (seen.holder, seen.is_accepted) = (None, seen.is_kept));
                }
            }
        }
        world.now += LIMITS.lock;
        for _ in 0..=records.len() {
            for Acquired { first, last, .. } in fetch(&mut world, &mut records, 9, 5, false) {
                let said = [Acknowledgement { first, last, verdict: Verdict::Done }];
                prop_assert_eq!(world.queue.acknowledge("9", world.now, &said), Ok(()));
                records.range_mut(first..=last).for_each(|(_, seen)| seen.is_accepted = true);
            }
        }
        for (at, seen) in &records {
            prop_assert!(seen.is_accepted || seen.deliveries >= LIMITS.deliveries, "{} is lost", at);
        }
        prop_assert_eq!(world.queue.start, end);
    }
}

#[test]
fn a_loaded_queue_starts_within_the_log_and_stores_a_new_start_first() {
    for (stored, next, unstored) in
        [(Some(4), Some(4), None), (Some(12), Some(10), None), (None, None, Some(7))]
    {
        let progress = Progress::at(stored.map(Offset));
        let mut queue = Queue::load(LIMITS, progress, Offset(10), || Ok::<_, ()>(Offset(7))).unwrap();
        assert_eq!(queue.unstored().map(|(_, progress)| progress.start_offset()), unstored);
        assert_eq!(queue.next_offset(Offset(0)), next.map(Offset));
    }
}
