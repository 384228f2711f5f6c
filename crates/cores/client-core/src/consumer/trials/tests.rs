use std::collections::{BTreeMap, BTreeSet};

use expect_test::{Expect, expect};
use proptest::prelude::*;

use super::*;

fn these(offsets: std::ops::RangeInclusive<i64>) -> Handled {
    let (first, last) = (Offset(*offsets.start()), Offset(*offsets.end()));
    let count = usize::try_from(last.since(first)).unwrap() + 1;
    Handled { partition: TopicPartition::new("t", 0), first, last, count }
}

/// Lines `2..5 ok`, `7 bad`, `0..9 others`, each with a `+MS` before if time passes; what follows from each.
fn check(config: Config, expected: Expect) {
    // Waits are a fifth longer or shorter by chance, so the nearest doubling is shown.
    let mut trials = Trials::new(config, 1);
    let (mut now, mut said) = (0, String::new());
    for row in expected.data().trim().lines() {
        // Two spaces separate a command from its expected answer.
        let line = row.trim().split("  ").next().unwrap();
        let mut words: Vec<&str> = line.split(' ').collect();
        if let Some(passed) = words[0].strip_prefix('+') {
            now += passed.parse::<i64>().unwrap();
            words.remove(0);
        }
        let (first, last) = words[0].split_once("..").unwrap_or((words[0], words[0]));
        let handled = these(first.parse().unwrap()..=last.parse().unwrap());
        let verdict = match words[1] {
            "ok" => {
                trials.done(&handled);
                "done".to_owned()
            }
            "bad" => verdict(trials.failed(Timestamp(now), &handled, Blame::Records)),
            "others" => verdict(trials.failed(Timestamp(now), &handled, Blame::Others)),
            other => panic!("{other}"),
        };
        let most = trials.most(&handled.partition).map_or("any".to_owned(), |most| most.to_string());
        said.push_str(&format!("{line:<13}  {verdict}; next {most}\n"));
    }
    expected.assert_eq(&said);
}

fn verdict(verdict: Verdict) -> String {
    match verdict {
        Verdict::Again { after: Millis(0) } => "again".to_owned(),
        Verdict::Again { after: Millis(after) } => {
            let near = [50, 100, 200, 400, 800, 1000].into_iter().min_by_key(|one: &i64| (one - after).abs());
            format!("again after about {} ms", near.unwrap())
        }
        Verdict::GiveUp { attempts } => format!("given up after {attempts}"),
        Verdict::End { attempts, waited } => format!("the end after {attempts} in {} ms", waited.0),
    }
}

#[test]
fn the_bad_one_of_many_is_found_by_halves() {
    let config = Config { attempts: Some(3), ..Config::default() };
    check(
        config,
        expect![[r#"
            0..7 bad       again; next 4
            0..3 ok        done; next 2
            4..5 bad       again; next 1
            4 ok           done; next 1
            5 bad          again after about 200 ms; next 1
            5 bad          again after about 400 ms; next 1
            5 bad          given up after 3; next 1
            5 ok           done; next any
            6..7 ok        done; next any
        "#]],
    );
}

#[test]
fn nobody_is_given_up_for_what_others_do() {
    let config = Config { attempts: Some(2), task_timeout: Millis(1000), ..Config::default() };
    check(
        config,
        expect![[r#"
            3 bad          again after about 200 ms; next 1
            3 others       again after about 50 ms; next 1
            +500 3 others  again after about 100 ms; next 1
            +400 3 bad     given up after 2; next 1
            3 others       again after about 50 ms; next 1
            +999 3 others  again after about 100 ms; next 1
            +1 3 others    the end after 3 in 1000 ms; next 1
            3 others       again after about 50 ms; next 1
            3 ok           done; next any
            +5000 4 others  again after about 50 ms; next any
            4 others       again after about 100 ms; next any
        "#]],
    );
}

#[test]
fn without_dead_letters_the_first_failure_is_the_end() {
    check(
        Config::default(),
        expect![[r#"
            0..7 bad       the end after 1 in 0 ms; next any
        "#]],
    );
}

#[test]
fn a_wrong_setting_is_named() {
    let wrong = |config: Config| config.validate(Millis(20_000)).unwrap_err().to_string();
    assert_eq!(Config::default().validate(Millis(20_000)), Ok(()));
    assert_eq!(wrong(Config { attempts: Some(0), ..Config::default() }), "attempts must be at least 1");
    let config = Config { backoff_max: Millis(20_000), ..Config::default() };
    assert_eq!(wrong(config), "backoff_max must be less than max_poll_interval");
}

proptest! {
    /// A partition with bad records here and there, polls of any size, a cluster that fails now and then.
    #[test]
    fn good_records_are_done_once_and_bad_ones_given_up_once(
        count in 1_i64..200,
        bad in proptest::collection::btree_set(0_i64..200, 0..6),
        bound in 1_u32..4,
        polls in proptest::collection::vec((1_usize..60, 0_u8..10), 1..50),
    ) {
        let config = Config { attempts: Some(bound), ..Config::default() };
        let mut trials = Trials::new(config, 3);
        let bad: BTreeSet<i64> = bad.into_iter().filter(|offset| *offset < count).collect();
        let (mut next, mut now, mut transactions) = (0, 0, 0);
        let (mut done, mut given_up) = (Vec::new(), BTreeMap::new());
        for (size, luck) in polls.iter().copied().cycle() {
            if next == count {
                break;
            }
            let size = trials.most(&these(0..=0).partition).map_or(size, |most| most.min(size));
            let last = (next + i64::try_from(size).unwrap()).min(count) - 1;
            let handled = these(next..=last);
            now += 1;
            if luck == 0 {
                let verdict = trials.failed(Timestamp(now), &handled, Blame::Others);
                prop_assert!(matches!(verdict, Verdict::Again { .. }), "{verdict:?}");
                // The cluster gets better, if only for this test's sake.
                if polls.iter().all(|(_, luck)| *luck == 0) {
                    break;
                }
                continue;
            }
            transactions += 1;
            if bad.range(next..=last).next().is_none() {
                trials.done(&handled);
                done.extend(next..=last);
                next = last + 1;
                continue;
            }
            match trials.failed(Timestamp(now), &handled, Blame::Records) {
                Verdict::Again { .. } => {}
                Verdict::GiveUp { attempts } => {
                    prop_assert_eq!(next, last);
                    given_up.insert(next, attempts);
                    trials.done(&handled);
                    next = last + 1;
                }
                verdict @ Verdict::End { .. } => {
                    return Err(TestCaseError::fail(format!("{verdict:?}")));
                }
            }
        }
        if next == count {
            let good: Vec<i64> = (0..count).filter(|offset| !bad.contains(offset)).collect();
            prop_assert_eq!(done, good);
            prop_assert_eq!(given_up, bad.iter().map(|offset| (*offset, bound)).collect::<BTreeMap<_, _>>());
            // Halving: twice the logarithm of the largest poll for each bad one, and its attempts.
            let each = usize::try_from(bound).unwrap() + 14;
            let polls = usize::try_from(count).unwrap();
            prop_assert!(transactions <= polls + bad.len() * each, "{} transactions", transactions);
            // Nothing is remembered of what is over.
            prop_assert!(trials.partitions.is_empty());
        }
    }
}
