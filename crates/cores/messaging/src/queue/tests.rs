use semel_model::{PartitionIndex, SplitMix64, TopicId};

use super::*;

/// A record and its output are both its offset.
type Numbers = Queue<i64, i64>;

impl Payload for i64 {
    fn bytes(&self) -> usize {
        if self % 7 == 6 { 3 << 20 } else { 100 }
    }
}

const SECOND: Duration = Duration::from_secs(1);
const NOW: Duration = Duration::from_secs(1000);
const CONFIG: Config =
    Config { max_in_flight: 4, max_uncommitted: 12, ack_timeout: SECOND, max_attempts: Some(3) };

fn partition(index: usize) -> TopicPartition {
    TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(index as i32) }
}

fn with_records(offsets: std::ops::Range<i64>, metadata: &str) -> Numbers {
    let mut queue = Queue::new(CONFIG, 0);
    queue.open(partition(0), Offset(offsets.start), metadata);
    offsets.for_each(|offset| queue.admit(NOW, (partition(0), Offset(offset)), None, offset));
    queue
}

/// Ids, offsets and delivery counts.
fn deliver(queue: &mut Numbers, now: Duration) -> Vec<(u64, i64, u32)> {
    queue.end_delays(now);
    std::iter::from_fn(|| queue.deliver(now).map(|one| (one.id, *one.record, one.count))).collect()
}

/// The offset, its metadata, and each record's output unless it is dead-lettered.
fn commit(queue: &mut Numbers) -> Option<(i64, String, Vec<Option<i64>>)> {
    let position = queue.begin_commit()?.remove(0);
    let outputs = queue.outcomes().map(|(_, _, outcome)| output(outcome)).collect();
    queue.committed();
    Some((position.next_offset.get(), position.metadata, outputs))
}

fn output(outcome: &Outcome<i64>) -> Option<i64> {
    if let Outcome::Outputs(output) = outcome { Some(*output) } else { None }
}

#[test]
fn outputs_wait_for_earlier_records() {
    let mut queue = with_records(0..3, "");
    deliver(&mut queue, NOW);
    assert_eq!(
        [queue.acknowledge(1, 0), queue.acknowledge(3, 2), queue.acknowledge(3, 9)],
        [Ok(()), Ok(()), Err(Stale)]
    );
    assert_eq!(commit(&mut queue), Some((1, String::new(), vec![Some(0)])));
    assert_eq!(commit(&mut queue), None);
    queue.acknowledge(2, 1).unwrap();
    assert_eq!(commit(&mut queue), Some((3, String::new(), vec![Some(1), Some(2)])));
}

#[test]
fn counts_and_delays_pass_to_the_next_stream() {
    let mut queue = with_records(5..8, "");
    deliver(&mut queue, NOW);
    queue.reject(NOW, 1, Retry::After(9 * SECOND), "busy").unwrap();
    queue.abandon();
    let (offset, metadata, _) = commit(&mut queue).unwrap();
    assert_eq!((offset, &*metadata), (5, "semel.failures=5:1:1:r:1009000,0:2:1:d"));
    let mut queue = with_records(5..8, &format!("other {metadata}"));
    assert_eq!(deliver(&mut queue, NOW), [(1, 6, 2), (2, 7, 2)]);
    assert_eq!(deliver(&mut queue, NOW + 9 * SECOND), [(3, 5, 2)]);
}

#[test]
fn delays_that_do_not_fit_the_metadata_still_hold() {
    const DAY: Duration = Duration::from_secs(86_400);
    for step in [1, 2] {
        let mut queue = with_records(0..600, "");
        while let Some(Delivery { id, record: &offset, .. }) = queue.deliver(NOW) {
            let delay = DAY + Duration::from_millis(offset as u64);
            let answer = match offset % step {
                0 => queue.reject(NOW, id, Retry::After(delay), "busy"),
                _ => queue.acknowledge(id, offset),
            };
            answer.unwrap();
        }
        let (_, metadata, _) = commit(&mut queue).unwrap();
        assert!(metadata.len() <= 4000);
        let mut queue = with_records(0..600, &metadata);
        queue.config.max_in_flight = 600;
        let early = deliver(&mut queue, NOW + DAY - SECOND);
        let due = deliver(&mut queue, NOW + DAY + SECOND);
        assert!(early.iter().all(|(_, offset, _)| offset % step != 0));
        assert_eq!(early.len() + due.len(), 600);
        // A record that has not failed gets no count.
        assert!(due.iter().all(|(_, offset, count)| if step == 1 {
            *count == 2
        } else {
            offset % 2 == 0 || *count == 1
        }));
    }
}

#[test]
fn a_refused_dead_letter_holds_its_partition_until_it_is_tried_again() {
    let mut queue = with_records(0..2, "");
    deliver(&mut queue, NOW);
    queue.reject(NOW, 1, Retry::Never, "bad").unwrap();
    queue.begin_commit().unwrap();
    assert_eq!(queue.outputs_refused(NOW, "too large"), Blame::DeadLetter(partition(0), Offset(0), 1));
    queue.acknowledge(2, 1).unwrap();
    queue.retry_dead_letters(NOW + 9 * SECOND);
    assert_eq!(commit(&mut queue), Some((0, String::new(), vec![])));
    assert_eq!(commit(&mut queue), None);
    queue.retry_dead_letters(NOW + 10 * SECOND);
    let outputs: Vec<_> = std::iter::from_fn(|| commit(&mut queue)).flat_map(|commit| commit.2).collect();
    assert_eq!((outputs, queue.commits.backlog_bytes), (vec![None, Some(1)], 0));
}

#[test]
fn the_cause_of_a_python_traceback_is_its_last_exception() {
    let frames = "Traceback (most recent call last):\n  File \"w.py\", line 3, in bill\n    order[\"x\"]\n";
    let group = "  + Exception Group Traceback (most recent call last):\n  |   File \"w.py\"\n  | ExceptionGroup: two\n  +-+--\n";
    for (error, cause) in [
        (String::new(), ""),
        ("no stock\nin line 2".to_owned(), "no stock"),
        (format!("{frames}KeyError: 'x'\n"), "KeyError: 'x'"),
        (format!("{frames}ValueError: 2 errors\ntotal\n  is missing"), "ValueError: 2 errors"),
        (
            format!("{frames}KeyError: 'x'\n\nDuring handling of it:\n\n{frames}OSError: down"),
            "OSError: down",
        ),
        (format!("{group}    | KeyError: 'x'"), "ExceptionGroup: two"),
        (frames.to_owned(), "Traceback (most recent call last):"),
    ] {
        assert_eq!(cause_of(&error), cause);
    }
}

#[test]
fn a_record_that_crashes_its_handler_takes_no_other_with_it() {
    let (mut offset, mut metadata, mut outputs) = (0, String::new(), Vec::new());
    for _stream in 0..4 {
        let mut queue = with_records(offset..4, &metadata);
        while let delivered = deliver(&mut queue, NOW)
            && !delivered.is_empty()
            && delivered.iter().all(|(_, offset, _)| *offset != 2)
        {
            delivered.into_iter().for_each(|(id, offset, _)| queue.acknowledge(id, offset).unwrap());
        }
        queue.abandon();
        let new;
        (offset, metadata, new) = commit(&mut queue).unwrap();
        outputs.extend(new);
    }
    assert_eq!(outputs, [Some(0), Some(1), None, Some(3)]);
}

#[test]
fn deliveries_expire_unless_extended_and_a_silent_caller_is_dropped() {
    let mut queue = with_records(0..3, "");
    queue.config.max_in_flight = 10;
    deliver(&mut queue, NOW);
    queue.extend(1, NOW + 60 * SECOND).unwrap();
    queue.expire(NOW + SECOND).unwrap();
    assert_eq!(deliver(&mut queue, NOW + SECOND), [(4, 1, 2), (5, 2, 2)]);
    assert_eq!(queue.reject(NOW, 2, Retry::Never, ""), Err(Stale));
    assert_eq!([1, 2, 4].map(|id| queue.acknowledge(id, 0)), [Ok(()), Ok(()), Err(Stale)]);
    queue.expire(NOW + 2 * SECOND).unwrap();
    assert_eq!(deliver(&mut queue, NOW + 2 * SECOND), [(6, 2, 3)]);
    assert_eq!(queue.expire(NOW + 3 * SECOND), Err(Unresponsive));
    assert_eq!(commit(&mut queue).unwrap().2, [Some(0), Some(0), None]);
}

#[test]
fn records_that_only_wait_in_a_slow_pool_are_not_dead_lettered() {
    for max_attempts in 1..4 {
        let (mut queue, mut pool) = (with_records(0..60, ""), VecDeque::new());
        queue.config = Config { max_in_flight: 20, max_attempts: Some(max_attempts), ..CONFIG };
        for now in (0..400).map(|step| NOW + step * Duration::from_millis(300)) {
            pool.pop_front().map(|(id, offset, _)| queue.acknowledge(id, offset));
            queue.expire(now).unwrap();
            pool.extend(deliver(&mut queue, now));
            assert!(pool.len() <= 20);
        }
        let outputs: Vec<_> = std::iter::from_fn(|| commit(&mut queue)).flat_map(|commit| commit.2).collect();
        assert_eq!(outputs, Vec::from_iter((0..60).map(Some)));
    }
}

#[test]
fn a_hanging_record_does_not_wait_for_a_long_job() {
    let mut queue = with_records(0..2, "");
    deliver(&mut queue, NOW);
    queue.extend(2, NOW + WAIT_MAX).unwrap();
    for (second, deliveries) in [(1, 2), (2, 2), (3, 1)] {
        let (now, other) = (NOW + second * SECOND, i64::from(second) + 1);
        queue.expire(now).unwrap();
        queue.admit(now, (partition(0), Offset(other)), None, other);
        let delivered = deliver(&mut queue, now);
        assert_eq!(delivered.len(), deliveries);
        queue.acknowledge(delivered[deliveries - 1].0, other).unwrap();
    }
    assert_eq!(commit(&mut queue).unwrap().2, [None]);
}

#[test]
fn records_that_wait_behind_extended_ones_are_not_dead_lettered() {
    for (threads, max_in_flight, attempts) in [(1, 100, 2), (2, 3, 5), (2, 8, 3), (4, 5, 1)] {
        let (mut queue, mut pool) = (with_records(0..8, ""), VecDeque::new());
        queue.config = Config { max_in_flight, max_attempts: Some(attempts), ..CONFIG };
        for now in (0..2000).map(|step| NOW + step * SECOND / 4) {
            queue.expire(now).unwrap();
            pool.extend(deliver(&mut queue, now).into_iter().map(|(id, offset, _)| (id, offset, 31)));
            for (id, offset, steps_left) in pool.iter_mut().take(threads) {
                *steps_left -= 1;
                match *steps_left {
                    0 => _ = queue.acknowledge(*id, *offset),
                    left if left % 2 == 1 => _ = queue.extend(*id, now + SECOND),
                    _ => {}
                }
            }
            pool.retain(|(.., steps_left)| *steps_left > 0);
        }
        let outputs: Vec<_> = std::iter::from_fn(|| commit(&mut queue)).flat_map(|commit| commit.2).collect();
        assert_eq!(outputs, Vec::from_iter((0..8).map(Some)), "{threads} {max_in_flight}");
    }
}

#[test]
fn commits_grow_while_they_are_fast() {
    let mut queue = with_records(0..70, "");
    while let Some(Delivery { id, .. }) = queue.deliver(NOW) {
        queue.acknowledge(id, 6).unwrap();
    }
    let sizes = [0, 0, 9, 9].map(|seconds| {
        queue.begin_commit();
        let records = queue.outcomes().count();
        queue.pace(seconds * SECOND);
        queue.committed();
        records
    });
    assert_eq!(sizes, [1, 2, 2, 1]);
}

#[test]
fn foreign_metadata_is_bounded() {
    for (text, records) in
        [("0:99999999999:1:d", 1000), ("1:1:1:d,x", 1), ("9223372036854775807:1:1:d", 0), ("0:1:1:é", 0)]
    {
        assert_eq!(failures::decode(&format!("semel.failures={text}")).len(), records, "{text}");
    }
}

#[test]
fn each_record_has_one_outcome_whatever_happens() {
    const RECORDS: i64 = 40;
    let is_refused = |offset: i64| offset % 13 == 5;
    for seed in 0..300 {
        let mut random = SplitMix64::new(seed);
        let (mut queue, mut now) = (Numbers::new(CONFIG, random.next_u64()), NOW);
        let (mut group, mut stored) = ([(); 2].map(|()| (0, String::new())), [vec![], vec![]]);
        let (mut read, mut revoked) = ([0; 2], [false; 2]);
        let (mut handlers, mut running, mut answered) = (Vec::new(), None, BTreeSet::new());
        let key = |offset: i64| (seed % 2 == 0).then_some(offset as u32 % 3);
        for step in 0.. {
            assert!(step < 100_000, "seed {seed} is stuck");
            if stored.iter().all(|outcomes| outcomes.len() as i64 == RECORDS) {
                break;
            }
            // Without restarts in the end, which would hide a stuck queue.
            let (has_faults, index) = (step < 600, random.below(2) as usize);
            let of = partition(index);
            now += Duration::from_millis(20);
            match random.below(100) {
                0 if has_faults => {
                    (queue, running) = (Queue::new(CONFIG, random.next_u64()), None);
                    (read, revoked) = ([group[0].0, group[1].0], [false; 2]);
                }
                1 if has_faults => queue.abandon(),
                2 if has_faults => {
                    queue.revoke(now, of);
                    revoked[index] = true;
                }
                3 => queue.resume_deferred(),
                4..30 if revoked[index] && queue.release(of) => {
                    (read[index], revoked[index]) = (group[index].0, false)
                }
                4..30 if !revoked[index] => {
                    queue.open(of, Offset(read[index]), &group[index].1);
                    if queue.wants_records() && queue.has_room(of) && read[index] < RECORDS {
                        queue.admit(now, (of, Offset(read[index])), key(read[index]), read[index]);
                        read[index] += 1;
                    }
                }
                30..55 => {
                    let _ = queue.expire(now);
                    queue.end_delays(now);
                    if let Some(Delivery { id, partition, record: &offset, count }) = queue.deliver(now) {
                        assert!(
                            key(offset).is_none()
                                || offset < 3
                                || answered.contains(&(partition, offset - 3))
                        );
                        // A last attempt may end without an answer.
                        answered.extend((count >= 3).then_some((partition, offset)));
                        handlers.push((id, partition, offset));
                    }
                }
                55..80 if !handlers.is_empty() => {
                    let (id, of, offset) = handlers.swap_remove(random.below(handlers.len() as u64) as usize);
                    let _ = match random.below(12) {
                        0 => queue.defer(id),
                        1 => queue.reject(now, id, Retry::Backoff, "failed"),
                        2 => queue.extend(id, now + SECOND),
                        _ => queue.acknowledge(id, offset).map(|()| _ = answered.insert((of, offset))),
                    };
                }
                80.. => match running.take() {
                    None => running = queue.begin_commit(),
                    Some(_)
                        if queue
                            .outcomes()
                            .any(|(_, _, outcome)| output(outcome).is_some_and(is_refused)) =>
                    {
                        assert!(!matches!(queue.outputs_refused(now, "too large"), Blame::DeadLetter(..)));
                    }
                    Some(positions) => {
                        for (of, offset, outcome) in queue.outcomes() {
                            assert!(
                                *outcome == Outcome::Outputs(*offset)
                                    || matches!(outcome, Outcome::DeadLetter { attempts: 3.., .. })
                            );
                            stored[of.partition.get() as usize].push(*offset);
                        }
                        for Position { partition, next_offset, metadata } in positions {
                            let index = partition.partition.get() as usize;
                            assert_eq!(stored[index], Vec::from_iter(0..next_offset.get()), "seed {seed}");
                            group[index] = (next_offset.get(), metadata);
                        }
                        queue.committed();
                    }
                },
                _ => {}
            }
        }
        assert!(queue.windows.values().all(|window| window.bytes == 0 && window.keys.is_empty()));
        assert_eq!((queue.deliveries.len(), queue.commits.backlog_bytes), (0, 0), "seed {seed}");
    }
}
