//! Random histories, there and back. Each ends with equal logs, or with a stop that has a cause.

use std::ops::Range;

use semel_model::SplitMix64;

use super::*;

struct Run {
    random: SplitMix64,
    /// Whether the source's tombstones and markers can expire before they are copied.
    expires_early: bool,
    deletes: bool,
    truncates: bool,
    keeps: Keeps,
    /// Whether the source has dropped something that the copy depends on.
    may_stop: bool,
    /// Whether a gap may have had room for the marker of only some open transactions, and nothing tells which.
    is_ambiguous: bool,
    is_truncated: bool,
    /// Requests that have timed out, and may still arrive.
    late: Vec<Write>,
    trace: Vec<String>,
}

#[test]
fn random_histories_never_diverge_silently() {
    check(0..300);
}

#[test]
fn long_random_histories_never_diverge_silently() {
    check(300..20_000);
}

fn check(seeds: Range<u64>) {
    let (mut failures, mut round_trips) = (Vec::new(), 0);
    for seed in seeds.clone() {
        let mut random = SplitMix64::new(seed);
        let mut pair = Pair::new(random.below(3) > 0, "");
        pair.unmatched_max = [2, 100][random.below(2) as usize];
        pair.batch_bytes_max = [400, 1 << 20][random.below(2) as usize];
        let mut run = Run {
            expires_early: random.below(2) == 0,
            deletes: random.below(3) == 0,
            truncates: !pair.topic.is_compacted && random.below(3) == 0,
            keeps: [Keeps::Headers, Keeps::Nothing][random.below(2) as usize],
            random,
            may_stop: false,
            is_ambiguous: false,
            is_truncated: false,
            late: Vec::new(),
            trace: Vec::new(),
        };
        match run.there_and_back(&mut pair) {
            Ok(is_back) => round_trips += usize::from(is_back),
            Err(why) => {
                failures.push(format!("seed {seed}, {:?}: {why}\n  {}", run.keeps, run.trace.join("; ")))
            }
        }
    }
    failures.sort_by_key(String::len);
    assert!(
        failures.is_empty(),
        "{} seeds failed:\n{}",
        failures.len(),
        failures[..failures.len().min(5)].join("\n")
    );
    assert!(round_trips > seeds.count() * 3 / 4, "only {round_trips} runs came back");
}

impl Run {
    /// False if it has stopped with a cause.
    fn there_and_back(&mut self, pair: &mut Pair) -> Result<bool, String> {
        for is_back in [false, true] {
            for _ in 0..self.random.below(120) {
                self.act(pair);
            }
            if is_back { &mut pair.here } else { &mut pair.source }.write("1+ 2- 3+");
            let result = pair.settle();
            let (origin, copy) =
                if is_back { (&pair.here, &pair.source) } else { (&pair.source, &pair.here) };
            let (truth, copied) =
                (origin.ever_committed(), copy.committed().split_off(&pair.topic.cut_of(INDEX)));
            if !self.is_truncated && copied.iter().any(|(offset, record)| truth.get(offset) != Some(record)) {
                return Err("the copy shows a record that was never committed".to_owned());
            }
            match result {
                Err(_) if pair.mirror.diverged().is_some() && (self.may_stop || self.is_truncated) => {
                    return Ok(false);
                }
                Err(why) if self.is_ambiguous && why.contains("removed the marker") => return Ok(false),
                Ok(()) if !pair.is_same() => return Err("the logs differ".to_owned()),
                result => result?,
            }
            (self.may_stop, self.is_truncated) = (false, false);
            self.trace.push("MOVE".to_owned());
            pair.promote();
        }
        Ok(true)
    }

    fn act(&mut self, pair: &mut Pair) {
        if pair.mirror.diverged().is_some() {
            return;
        }
        let is_back = !pair.topic.cut_offsets.is_empty();
        let batches_before = pair.source.batches.len();
        let origin = if is_back { &mut pair.here } else { &mut pair.source };
        let recent = origin.end - self.random.below(8) as i64;
        pair.fetch_batches = [1, 2, 100][self.random.below(3) as usize];
        let done = match self.random.below(24) {
            0..10 => {
                let (offset, script) = (origin.end, self.script());
                origin.write(&script);
                format!("@{offset} {script}")
            }
            10..13 => {
                pair.copy();
                format!("copy to {}", pair.here.end.min(pair.source.end))
            }
            13..15 => {
                pair.compare_with(|pair| self.between_reads(pair));
                format!("compare to {}", pair.report().progress.compared)
            }
            15 => {
                pair.checkpoint();
                "checkpoint".to_owned()
            }
            16 => {
                pair.change_leader();
                "new leader".to_owned()
            }
            17 => {
                self.late.extend(is_back.then(|| pair.next_write()).flatten());
                pair.time_out();
                "timeout".to_owned()
            }
            18..20 if pair.topic.is_compacted => {
                let expires_below =
                    if self.expires_early { i64::MAX } else { pair.here.local().bounds.stable.0 };
                // A new leader needs the last batch to fence its predecessor's requests, and Kafka keeps it.
                let keeps = if is_back { Keeps::Headers } else { self.keeps };
                let passes = 1 + self.random.below(3);
                (0..passes).for_each(|_| pair.source.clean(expires_below, keeps));
                self.may_stop |= self.expires_early && !is_back && pair.here.end < pair.source.end;
                format!("clean source {passes}x below {}", expires_below.min(pair.source.end))
            }
            20 if pair.topic.is_compacted => {
                pair.clean_here();
                "clean here".to_owned()
            }
            21 if self.deletes => {
                origin.delete_before(recent);
                format!("delete before {recent}")
            }
            22 if self.truncates && !is_back => {
                origin.truncate(recent);
                self.is_truncated |= pair.source.end < pair.here.end;
                pair.mirror.reconnected();
                format!("truncate to {}", pair.source.end)
            }
            _ => match self.late.pop() {
                Some(write) => format!("late request: {:?}", pair.source.handle(&write)),
                None => return pair.now.monotonic += Duration::from_secs(1),
            },
        };
        let is_ahead = !is_back && pair.here.end < pair.source.end;
        self.is_ambiguous |=
            is_ahead && pair.source.batches.len() < batches_before && pair.here.local().open.len() > 1;
        self.trace.push(done);
    }

    fn between_reads(&mut self, pair: &mut Pair) {
        if pair.topic.is_compacted && self.random.below(4) == 0 {
            pair.copy();
            pair.clean_here();
            self.trace
                .push(format!("between reads: copy to {}, clean here", pair.here.end.min(pair.source.end)));
        }
    }

    fn script(&mut self) -> String {
        let (random, value) = (&mut self.random, self.trace.len().to_string());
        let (kind, producer, count) = (random.below(8), 1 + random.below(3), 1 + random.below(2));
        let record = |_| {
            format!(
                "{}={}",
                char::from(b'a' + random.below(5) as u8),
                if random.below(4) == 0 { "" } else { &value }
            )
        };
        let records = (0..count).map(record).collect::<Vec<_>>().join(",");
        match kind {
            0..2 => records,
            2..5 => format!("{producer}:{records}"),
            5 => format!("{producer}-"),
            _ => format!("{producer}+"),
        }
    }
}
