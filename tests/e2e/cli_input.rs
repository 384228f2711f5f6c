//! What the command line does with a real node, a terminal, signals and its environment.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use semel_client::{Cluster, Config, ProducerRecord, TransactionalConfig};
use semel_tests::node::{Dev, Process, binary, free_port};
use semel_tests::tools::{self, Output, kcat};
use semel_tests::wait;
use semel_tests::wire::LIMIT;
use serde_json::{Value, json};

/// Runs `argv[2:]` at a pseudo-terminal, and types a line of `argv[1]` at each prompt. Prints what the screen shows.
const TERMINAL: &str = r#"
import os, pty, sys, termios, time
answers, screen = sys.argv[1].splitlines(), b""
pid, fd = pty.fork()
if pid == 0:
    os.execv(sys.argv[2], sys.argv[2:])
while True:
    try:
        data = os.read(fd, 4096)
    except OSError:
        break
    if not data:
        break
    screen += data
    is_secret = screen.endswith((b"alice: ", b"Repeat it: "))
    if is_secret or screen.endswith(b"[y/N] "):
        # What is typed before the echo is off is discarded.
        while is_secret and termios.tcgetattr(fd)[3] & termios.ECHO:
            time.sleep(0.01)
        os.write(fd, answers.pop(0).encode() + b"\n")
sys.stdout.buffer.write(screen)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"#;

fn semel_json(node: &Dev, words: &str) -> Result<Value> {
    Ok(serde_json::from_str(&node.semel(&format!("{words} --output json"))?.ok()?)?)
}

pub(crate) fn at_terminal(node: &Dev, words: &str, answers: &str) -> Result<Output> {
    let (mut python, semel) = (Command::new("python3"), node.command(words.split(' '))?);
    python.args(["-c", TERMINAL, answers]).arg(semel.get_program()).args(semel.get_args());
    tools::run(python, None, LIMIT)
}

#[test]
fn a_new_group_is_announced_and_deletions_are_confirmed_at_a_terminal() -> Result<()> {
    let mut node = Dev::start()?;
    node.semel("topic create t")?.ok()?;
    let screen = at_terminal(&node, "group reset-offsets g -t t --to earliest", "n")?;
    ensure!(screen.code == Some(1) && screen.stdout.contains("create group g, which does not"), "{screen:?}");
    ensure!(semel_json(&node, "group list")? == json!([]));
    for is_new in [true, false] {
        let said = node.semel("group reset-offsets --yes g -t t --to earliest")?;
        ensure!(
            said.code == Some(0) && said.stderr.contains("did not exist and was created") == is_new,
            "{said:?}"
        );
    }
    let planned = semel_json(&node, "group delete g --dry-run")?;
    ensure!(
        planned == json!({"dry_run": true, "actions": ["delete group g with 1 committed offset"]}),
        "{planned}"
    );
    ensure!(semel_json(&node, "group delete --yes g")? == json!({"group_id": "g", "deleted": true}));

    let file = node.scratch().join("topics.json");
    fs::write(&file, r#"[{"name": "t", "partitions": 2, "config": {"retention.ms": 1000}}]"#)?;
    let state = || {
        ["topic describe t", "topic configs t", "cluster features"].map(|words| semel_json(&node, words).ok())
    };
    let before = state();
    for words in [
        &format!("topic apply {}", file.display()),
        "topic alter t --set retention.ms=1000",
        "cluster features --set transaction.version=1 --allow-downgrade",
    ] {
        ensure!(!node.semel(&format!("{words} --dry-run"))?.ok()?.is_empty());
        let screen = at_terminal(&node, words, "n")?;
        ensure!(screen.code == Some(1) && screen.stdout.contains("[y/N]"), "{screen:?}");
    }
    ensure!(before.iter().all(Option::is_some) && state() == before);

    ensure!(at_terminal(&node, "topic delete t", "no")?.code == Some(1));
    at_terminal(&node, "topic delete t", "y")?.ok()?;
    ensure!(node.semel("topic purge t --dry-run")?.ok()?.starts_with("would purge deleted topic t"));
    ensure!(node.semel("topic restore t --dry-run")?.ok()?.starts_with("would restore deleted topic t"));
    node.semel("topic create t")?.ok()?;
    let screen = at_terminal(&node, "topic restore t --replace", "n")?;
    ensure!(screen.code == Some(1) && screen.stdout.contains("delete topic t with"), "{screen:?}");
    ensure!(!at_terminal(&node, "topic purge t --yes", "")?.ok()?.contains("[y/N]"));
    ensure!(semel_json(&node, "topic deleted")? == json!([]));
    node.stop()
}

#[test]
fn kcat_logs_in_with_a_password_that_was_typed_or_saved_by_any_editor() -> Result<()> {
    let mut node = Dev::set(&["sasl.enabled.mechanisms=SCRAM-SHA-256", "semel.open.listeners=GRPC"])?;
    let differing = at_terminal(&node, "user set alice", "s3cret\nother")?;
    ensure!(differing.code == Some(1) && differing.stdout.contains("passwords differ"), "{differing:?}");
    let screen = at_terminal(&node, "user set alice", "s3cret\ns3cret")?.ok()?;
    ensure!(!screen.contains("s3cret"), "{screen}");
    let (users, saved) = (node.scratch().join("users"), "\u{feff}s3cret\r\n");
    fs::create_dir(&users)?;
    fs::write(users.join("bom"), saved)?;
    fs::write(users.join("utf16"), saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())?;
    let set = semel_json(&node, &format!("user apply {}", users.display()))?;
    ensure!(set[1] == json!({"name": "utf16", "password_set": true}), "{set}");
    for user in ["alice", "bom", "utf16"] {
        let mut login = kcat(&["-L", "-m", "60", "-b", &node.kafka().to_string(), "-Xsasl.password=s3cret"]);
        login.args(["-Xsecurity.protocol=SASL_PLAINTEXT", "-Xsasl.mechanism=SCRAM-SHA-256"]);
        login.arg(format!("-Xsasl.username={user}"));
        tools::run(login, None, LIMIT)?.ok()?;
    }
    fs::remove_file(users.join("utf16"))?;
    let apply = format!("user apply {}", users.display());
    ensure!(node.semel(&apply)?.code != Some(0) && node.semel("user list")?.ok()?.contains("utf16"));
    node.semel(&format!("{apply} --yes"))?.ok()?;
    let left = node.semel("user list")?.ok()?;
    ensure!(left.contains("alice") && left.contains("bom") && !left.contains("utf16"), "{left}");
    ensure!(node.semel("user delete bom --dry-run")?.ok()? == "would delete user bom\n");
    ensure!(semel_json(&node, "user delete --yes bom")? == json!({"name": "bom", "deleted": true}));
    node.stop()
}

#[test]
fn uncommitted_records_are_left_out_and_ids_stay_text() -> Result<()> {
    const ID: &str = "t\nforged\x1b[31m";
    let mut node = Dev::start()?;
    node.semel("topic create t")?.ok()?;
    let read = |flags: &str| node.semel(&format!("consume t {flags}"))?.ok();
    tokio::runtime::Runtime::new()?.block_on(async {
        let cluster = Cluster::connect(&[node.addresses().grpc.to_string()], Config::default()).await?;
        let mut producer = cluster.transactional(ID, TransactionalConfig::default()).await?;
        let committed = producer.begin().await?;
        committed.send(ProducerRecord::to("t").value("kept")).await?;
        committed.commit().await?;
        wait::until("the commit", LIMIT, || {
            Ok((node.semel("consume t -e --isolation committed")?.ok()? == "kept\n").then_some(()))
        })?;

        let open = producer.begin().await?;
        open.send(ProducerRecord::to("t").value("undone")).await?;
        ensure!(read("-c 2 --isolation uncommitted")? == "kept\nundone\n" && read("-e")? == "kept\n");
        let planned = node.semel(&format!("txn abort {ID} --dry-run"))?.ok()?;
        ensure!(planned.starts_with(r"would abort the transaction of t\nforged\u{1b}[31m in"), "{planned}");
        ensure!(
            semel_json(&node, &format!("txn abort --yes {ID}"))?
                == json!({"transactional_id": ID, "aborted": true})
        );
        Ok(())
    })?;
    for flags in ["-e", &format!("-e -g {ID}")] {
        ensure!(read(flags)? == "kept\n", "{flags}");
    }
    for (words, lines) in [("txn list", 2), ("group list", 2), (&format!("group delete --yes {ID}"), 1)] {
        let Output { stdout, stderr, .. } = node.semel(words)?;
        let text = stdout + &stderr;
        ensure!(text.lines().count() == lines && text.contains(r"t\nforged\u{1b}[31m"), "{words}: {text:?}");
    }
    node.stop()
}

#[test]
fn a_copy_and_a_consumer_leave_their_groups_at_sigterm() -> Result<()> {
    let mut node = Dev::start()?;
    node.semel("topic create from to")?.ok()?;
    let lines = node.scratch().join("lines");
    fs::write(&lines, "a\n")?;
    node.semel(&format!("produce from -l {}", lines.display()))?.ok()?;
    for (group, words) in [("copy", "copy from to --id one -g copy"), ("consume", "consume from -g consume")]
    {
        let mut member = Process::spawn(group, node.command(words.split(' '))?, &node.scratch().join(group))?;
        let describe = || semel_json(&node, &format!("group describe {group}"));
        wait::until("a member", LIMIT, || {
            Ok(describe().ok().filter(|seen| seen["partitions"][0]["committed"] == 1))
        })?;
        ensure!(member.stop()?.success(), "{}", member.tail());
        ensure!(describe()?["members"] == json!([]), "{}", describe()?);
    }
    node.stop()
}

#[test]
fn copy_counts_dead_letter_records_separately() -> Result<()> {
    let mut node = Dev::start()?;
    node.semel("topic create from dead")?.ok()?;
    node.semel("topic create to --set max.message.bytes=1000")?.ok()?;
    let lines = node.scratch().join("lines");
    fs::write(&lines, format!("{}\nsmall\n", "x".repeat(2000)))?;
    node.semel(&format!("produce from -l {}", lines.display()))?.ok()?;
    let copy = node.command("copy from to --id one --dead-letters dead".split(' '))?;
    let mut copy = Process::spawn("copy", copy, &node.scratch().join("copy"))?;
    node.semel("consume to -c 1 --isolation committed")?.ok()?;
    ensure!(copy.stop()?.success());
    // The signal may arrive before the response to the last commit, so the small record is not always counted.
    let said = copy.tail();
    ensure!(said.contains("1 dead-letter record written to dead") && !said.contains("2 records"), "{said}");
    node.stop()
}

#[test]
fn a_profile_finds_a_node_that_is_still_starting_and_a_variable_overrides_it() -> Result<()> {
    let mut node = Dev::start()?;
    node.stop()?;
    let (config, log) = (node.scratch().join("config"), node.scratch().join("create.log"));
    let semel = |words: &str| {
        let mut command = Command::new(binary("semel")?);
        command.args(words.split(' ')).env("XDG_CONFIG_HOME", &config).env_remove("SEMEL_SERVER");
        Ok::<_, anyhow::Error>(command)
    };
    let (server, nobody) = (node.addresses().grpc.to_string(), format!("127.0.0.1:{}", free_port()?));
    for words in [
        &format!("profile set here --server {server}"),
        &format!("profile set gone --server {nobody}"),
        "profile use gone",
    ] {
        tools::run(semel(words)?, None, LIMIT)?.ok()?;
    }
    ensure!(config.join("semel/profiles.toml").is_file());
    let mut creating =
        Process::spawn("create", semel("topic create early --profile here --connect-wait 5m")?, &log)?;
    wait::until("the wait", LIMIT, || Ok(creating.tail().contains("waiting up to 5 min").then_some(())))?;
    node.launch()?;
    ensure!(creating.wait("create a topic", LIMIT)?.success(), "{}", creating.tail());

    for (variable, value, flags, is_found) in [
        ("SEMEL_PROFILE", "here", "", true),
        ("SEMEL_PROFILE", "", "", false),
        ("SEMEL_PROFILE", "here", " --profile gone", false),
        ("SEMEL_SERVER", &server, " --profile gone", true),
        ("SEMEL_SERVER", &nobody, &format!(" --server {server}"), true),
    ] {
        let mut list = semel(&format!("topic list --connect-wait 0{flags}"))?;
        list.env(variable, value);
        let said = tools::run(list, None, LIMIT)?;
        ensure!(said.stdout.contains("early") == is_found, "{variable}={value}{flags}: {said:?}");
    }
    node.stop()
}

#[test]
fn habits_from_other_tools_work_or_get_a_hint() -> Result<()> {
    let mut node = Dev::start()?;
    node.semel("topic create a b --config retention.ms=1h")?.ok()?;
    let line = node.scratch().join("line");
    fs::write(&line, "k42v\n")?;
    let produce = |words: &str| tools::run(node.command(words.split(' '))?, Some(&line), LIMIT);
    ensure!(produce("produce a -q -k 42")?.stderr.contains("--key \"42\""));
    ensure!(produce("topic produce b -q --key-delimiter 42")?.stderr.is_empty());
    for flags in ["-e", "-n 2 -g g"] {
        let printed = node.semel(&format!("topic consume a b a -f %t=%v; {flags}"))?.ok()?;
        ensure!(printed == "a=v;b=v;" || printed == "b=v;a=v;", "{printed}");
    }
    produce("produce b")?.ok()?;
    ensure!(semel_json(&node, "group list")?[0]["lag"] == 1);
    let mut wrong_port = Command::new(binary("semel")?);
    wrong_port.args(["cluster", "info", &format!("--bootstrap-server={}", node.addresses().kafka)]);
    let said = tools::run(wrong_port, None, LIMIT)?;
    ensure!(said.code == Some(1) && said.stderr.contains("is a Kafka port"), "{said:?}");
    node.stop()
}
