//! `semel demo bank`: money moves through consume-process-produce into a database while every process is killed.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use semel_tests::node::{Process, binary};
use semel_tests::postgres::Postgres;
use semel_tests::{tools, wait};

const LIMIT: Duration = Duration::from_secs(400);
/// Four nodes and three services. Each has its turn before any is killed again.
const PROCESSES: usize = 7;

/// Runs the bank until every process was killed `rounds` times, and returns its exit code and verdict. Kills go on only while
/// money moves, so this also shows that the bank recovers.
fn bank(rounds: usize, arguments: &[&str]) -> Result<(Option<i32>, String)> {
    let dir = tempfile::tempdir()?;
    let mut command = Command::new(binary("semel")?);
    command.args(["demo", "bank", "--seconds=3600", "--data"]).arg(dir.path().join("bank")).args(arguments);
    let log = dir.path().join("bank.log");
    let mut bank = Process::spawn("bank", command, &log)?;
    let killed = wait::until("the last kill", LIMIT, || {
        ensure!(bank.alive()?, "the bank has ended");
        Ok((fs::read_to_string(&log)?.matches("kill -9").count() >= rounds * PROCESSES).then_some(()))
    });
    killed.with_context(|| bank.tail())?;
    kill_process(Pid::from_raw(bank.pid().try_into()?).context("a process id")?, Signal::TERM)?;
    let verdict = bank.line("the verdict", LIMIT, |line| line.contains("books").then(|| line.to_owned()))?;
    println!("{}", bank.tail());
    Ok((bank.wait("end", LIMIT)?.code(), verdict))
}

/// One of the counts in a verdict.
fn count(line: &str, name: &str) -> Result<i64> {
    let found = line.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
    Ok(found.with_context(|| format!("{name} in {line:?}"))?.parse()?)
}

#[test]
fn the_books_are_exact_whatever_is_killed() -> Result<()> {
    let (code, said) = bank(5, &[])?;
    ensure!(code == Some(0) && said.contains("books=exact") && count(&said, "transfers")? > 0, "{said}");
    Ok(())
}

#[test]
fn ctrl_c_at_a_terminal_ends_with_an_audit() -> Result<()> {
    let (dir, limit) = (tempfile::tempdir()?, Duration::from_secs(120));
    let mut command = Command::new(binary("semel")?);
    command.args(["demo", "bank", "--seconds", "300"]).process_group(0);
    let mut bank = Process::spawn("bank", command, &dir.path().join("bank.log"))?;
    wait::until("the first kill", limit, || Ok(bank.tail().contains("kill -9").then_some(())))?;
    let mut interrupt = Command::new("bash");
    interrupt.args(["-c", &format!("kill -INT -- -{}", bank.pid())]);
    tools::run(interrupt, None, limit)?.ok()?;
    bank.line("the verdict", limit, |line| line.contains("books=exact").then_some(()))
}

/// The ledger in a real PostgreSQL server.
#[test]
fn postgresql_keeps_exact_books() -> Result<()> {
    let server = Postgres::start()?;
    let database = format!("host=127.0.0.1 port={} user=bank dbname=postgres", server.port());
    let (code, said) = bank(2, &["--database", &database, "--output", "json"])?;
    let counts: serde_json::Value = serde_json::from_str(&said)?;
    ensure!(
        code == Some(0) && counts["books"] == "exact" && counts["transfers"].as_i64() > Some(0),
        "{said}"
    );
    Ok(())
}

/// The same kills, and programs that write first and remember afterwards: the audit sees what they do twice. Which also
/// shows that the audit above can fail.
#[test]
fn at_least_once_does_things_twice() -> Result<()> {
    // Only a kill between the write and its note does harm, and kills fall at random.
    for rounds in [2, 4, 8] {
        let (code, said) = bank(rounds, &["--at-least-once"])?;
        let twice =
            count(&said, "twice")? + count(&said, "postings-twice")? + count(&said, "balances-wrong")?;
        ensure!(code == Some(i32::from(twice > 0)), "{code:?}: {said}");
        if twice > 0 {
            return Ok(());
        }
    }
    bail!("nothing was done twice")
}
