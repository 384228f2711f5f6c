//! `semel-sim`: runs one seed after the other until enough hours have been simulated, or one seed again with its story.

use std::{
    collections::BTreeMap,
    process::ExitCode,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use clap::{Parser, ValueEnum as _};
use semel_env::{Clock as _, RealClock};
use semel_model::Regression;
use semel_sim::{
    BackupCounts, Flaw, MessagingCounts, MirrorEnding, Outage, Outcome, QueueFlaw, TieredCounts,
};

/// Simulates whole clusters under faults. The last line is the verdict.
#[derive(Parser)]
struct Arguments {
    /// How much time to simulate, in hours; the run that reaches it is the last.
    #[arg(long, default_value_t = 1.0)]
    hours: f64,
    /// The first seed; the others follow it.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Runs the first seed alone and tells this many lines of what led to a violation.
    #[arg(long, value_name = "LINES")]
    replay: Option<usize>,
    /// Turns off one guard, which must be noticed: its number in the list of known flaws.
    #[arg(long, value_name = "NUMBER")]
    flaw: Option<usize>,
    /// Puts a fixed fault back, under a workload that makes it likely: its name, such as CommitGoesBack.
    #[arg(long, value_name = "NAME", value_parser = regression, conflicts_with = "flaw")]
    regression: Option<Regression>,
    /// Runs that workload with the fix in place.
    #[arg(long, requires = "regression")]
    fixed: bool,
    /// Runs Publish, Subscribe and Process in place of the other clients. They have their own list of flaws.
    #[arg(long, conflicts_with = "regression")]
    messaging: bool,
    /// Moves the topics to a second cluster and back. The mirror has its own list of flaws.
    #[arg(long, conflicts_with_all = ["regression", "messaging"])]
    mirror: bool,
    /// Takes cuts into a bucket, and restores each. The backup has its own list of flaws.
    #[arg(long, conflicts_with_all = ["regression", "messaging", "mirror"])]
    backup: bool,
    /// Keeps the records in a bucket. Tiering has its own list of flaws.
    #[arg(long, conflicts_with_all = ["regression", "messaging", "mirror", "backup"])]
    tiered: bool,
    /// Leaves a fault of this kind in place. The rest of the cluster must serve.
    #[arg(long, value_name = "KIND", conflicts_with_all = ["flaw", "regression", "messaging", "mirror", "backup", "tiered"])]
    outage: Option<Outage>,
    /// Runs a named queue, and restores it from cuts. The queue has its own list of flaws.
    #[arg(long, conflicts_with_all = ["regression", "messaging", "mirror", "backup", "tiered", "outage"])]
    queue: bool,
    /// Goes on after a seed that failed.
    #[arg(long)]
    all: bool,
    /// How many seeds run at a time.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
}

fn regression(name: &str) -> Result<Regression, String> {
    let found = Regression::ALL.into_iter().find(|regression| format!("{regression:?}") == name);
    found.ok_or_else(|| format!("expected one of {:?}", Regression::ALL))
}

#[derive(Default)]
struct Total {
    runs: u64,
    simulated: Duration,
    events: u64,
    acknowledged: u64,
    committed: u64,
    messaging: MessagingCounts,
    mirror: BTreeMap<MirrorEnding, u64>,
    backup: BackupCounts,
    tiered: TieredCounts,
    failed: u64,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let flaws: &[Flaw] = if arguments.messaging {
        &Flaw::MESSAGING
    } else if arguments.mirror {
        &Flaw::MIRROR
    } else if arguments.backup {
        &Flaw::BACKUP
    } else if arguments.tiered {
        &Flaw::TIERED
    } else {
        &Flaw::ALL
    };
    let flaw = arguments.flaw.and_then(|number| flaws.get(number).copied());
    let queue_flaw = arguments.flaw.and_then(|number| QueueFlaw::ALL.get(number).copied());
    let run = |seed, flaw, lines| match arguments.regression {
        Some(regression) if arguments.fixed => semel_sim::run_aimed(seed, regression, lines),
        Some(regression) => regression.planted(|| semel_sim::run_aimed(seed, regression, lines)),
        None if arguments.messaging => semel_sim::run_messaging(seed, flaw, lines),
        None if arguments.mirror => semel_sim::run_mirror(seed, flaw, lines),
        None if arguments.backup => semel_sim::run_backup(seed, flaw, lines),
        None if arguments.tiered => semel_sim::run_tiered(seed, flaw, lines),
        None if arguments.queue => semel_sim::run_queue(seed, queue_flaw, lines),
        None => match arguments.outage {
            Some(outage) => semel_sim::run_outage(seed, outage, lines),
            None => semel_sim::run(seed, flaw, lines),
        },
    };
    // What a core says when it stops itself is told with the seed.
    std::panic::set_hook(Box::new(|_| {}));
    if let Some(lines) = arguments.replay {
        let outcome = run(arguments.seed, flaw, lines);
        outcome.history.iter().for_each(|line| println!("{line}"));
        let mut total = Total::default();
        total.add(arguments.seed, outcome, &arguments);
        return verdict(&total, Duration::ZERO);
    }
    let clock = RealClock::new();
    let begun = clock.monotonic();
    let (next, is_over) = (AtomicU64::new(arguments.seed), AtomicBool::new(false));
    let total = Mutex::new(Total::default());
    let wanted = Duration::from_secs_f64(arguments.hours.max(0.0) * 3600.0);
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let outcome = run(seed, flaw, 0);
                    let mut total = total.lock().unwrap_or_else(PoisonError::into_inner);
                    total.add(seed, outcome, &arguments);
                    if total.simulated >= wanted || (total.failed > 0 && !arguments.all) {
                        is_over.store(true, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    let total = total.into_inner().unwrap_or_else(PoisonError::into_inner);
    verdict(&total, clock.monotonic() - begun)
}

impl Total {
    fn add(&mut self, seed: u64, outcome: Outcome, arguments: &Arguments) {
        self.runs += 1;
        self.simulated += outcome.simulated;
        self.events += outcome.events;
        self.acknowledged += outcome.acknowledged;
        self.committed += outcome.committed;
        self.messaging.inputs += outcome.messaging.inputs;
        self.messaging.outputs += outcome.messaging.outputs;
        self.messaging.redriven += outcome.messaging.redriven;
        self.messaging.safe_failures += outcome.messaging.safe_failures;
        self.messaging.orphans += outcome.messaging.orphans;
        self.backup.restored += outcome.backup.restored;
        self.backup.failed += outcome.backup.failed;
        self.tiered += outcome.tiered;
        if let Some(ending) = outcome.mirror {
            *self.mirror.entry(ending).or_default() += 1;
        }
        if outcome.violation.is_some() {
            tell(seed, &outcome, arguments);
            self.failed += 1;
        }
    }
}

fn tell(seed: u64, outcome: &Outcome, arguments: &Arguments) {
    let Some(violation) = &outcome.violation else { return };
    let place = outcome.place.as_ref().map_or_else(String::new, |place| format!(" in {place}"));
    println!("seed {seed}, after {:.3} s{place}: {}", outcome.simulated.as_secs_f64(), violation.invariant);
    println!("  {}", violation.seen);
    let planted = match (arguments.flaw, arguments.regression) {
        (Some(flaw), _) => format!(" --flaw {flaw}"),
        (_, Some(name)) => format!(" --regression {name:?}{}", if arguments.fixed { " --fixed" } else { "" }),
        _ => String::new(),
    };
    let outage = arguments.outage.and_then(|outage| outage.to_possible_value());
    let outage = outage.map_or_else(String::new, |kind| format!(" --outage {}", kind.get_name()));
    let workload = if arguments.messaging {
        " --messaging"
    } else if arguments.mirror {
        " --mirror"
    } else if arguments.backup {
        " --backup"
    } else if arguments.tiered {
        " --tiered"
    } else if arguments.queue {
        " --queue"
    } else {
        ""
    };
    println!(
        "  again, with its story: scripts/simulate --seed {seed} --replay 200{workload}{outage}{planted}"
    );
}

fn verdict(total: &Total, took: Duration) -> ExitCode {
    let hours = total.simulated.as_secs_f64() / 3600.0;
    let Total { runs, events, acknowledged, committed, failed, .. } = total;
    let MessagingCounts { inputs, outputs, redriven, safe_failures, orphans } = total.messaging;
    let work = if !total.mirror.is_empty() {
        format!("endings {:?}", total.mirror)
    } else if total.backup.restored > 0 && inputs > 0 {
        format!(
            "{inputs} jobs, {outputs} results, {redriven} redriven, {} cuts restored",
            total.backup.restored
        )
    } else if total.backup != BackupCounts::default() {
        let BackupCounts { restored, failed } = total.backup;
        format!("{restored} cuts restored, {failed} attempts failed, {committed} transactions committed")
    } else if total.tiered != TieredCounts::default() {
        let TieredCounts { objects, reads, yields, rebuilt } = total.tiered;
        format!(
            "{objects} objects uploaded, {reads} tiered reads checked, {yields} leaders caught up, {rebuilt} lists rebuilt"
        )
    } else if inputs == 0 {
        format!("{acknowledged} records acknowledged, {committed} transactions committed")
    } else {
        format!(
            "{inputs} inputs, {outputs} outputs, {safe_failures} calls safe to retry, \
             {orphans} orphan removals"
        )
    };
    println!(
        "{}: {hours:.2} simulated hours in {runs} runs, {work}, {events} events, {:.0} s",
        if *failed == 0 { "PASSED" } else { "FAILED" },
        took.as_secs_f64()
    );
    if *failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
