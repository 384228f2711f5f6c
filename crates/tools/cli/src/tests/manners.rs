//! What holds for every command: escaped text, dry runs, questions, profiles, completion, waiting for a node.

use super::*;
use crate::{failure::Failure, output::Table};

/// Runs a command for a user at a terminal who types `answer`.
async fn at_terminal(fake: &FakeCluster, args: &str, answer: &str) -> Ran {
    let args: Vec<&str> = args.split_whitespace().collect();
    semel_as(&fake.addresses(), &args, answer.as_bytes(), |io, _| io.is_interactive = true).await
}

async fn filled() -> FakeCluster {
    let fake = FakeCluster::start(3).await;
    fake.create_topic("t", 1);
    fake.place("t", 0, &[0, 1]);
    fake.put("t", 0, (0..10).map(|at| record("v", at)));
    fake
}

/// All that the commands here may change.
async fn state(fake: &FakeCluster) -> String {
    let mut state = String::new();
    for args in [
        "topic describe",
        "topic offsets t",
        "topic configs t",
        "cluster brokers",
        "cluster quorum",
        "group reset-offsets g -t t --to 0 --dry-run",
    ] {
        state += &semel(fake, args, "").await.out;
    }
    state
}

#[test]
fn text_from_clients_stays_text() {
    const NAME: &str = "g\nforged\x1b[2J\u{202e}";
    const SHOWN: &str = r"g\nforged\u{1b}[2J\u{202e}";
    let mut table = Table::new(&["GROUP", "STATE"]);
    table.row([NAME.to_owned(), "Stable".to_owned()]);
    assert_eq!(table.render(), format!("{:26}  STATE\n{SHOWN}  Stable\n", "GROUP"));

    let global = Cli::try_parse_from(["semel", "group", "list"]).unwrap().global;
    let failure = Failure::Other { what: NAME.to_owned(), next: Some(NAME.to_owned()) };
    assert_eq!(crate::advice::explain(&failure, &global, None), format!("semel: {SHOWN}\n  {SHOWN}\n"));

    let all = Shared::default();
    let mut io = Io::fake(io::empty(), all.clone(), all.clone());
    io.tell_line(NAME);
    io.tell("a\r\x07\n");
    io.print("b\x1b\n").unwrap();
    assert_eq!(*all.0.lock().unwrap(), format!("{SHOWN}\na\\r\\u{{7}}\nb\\u{{1b}}\n").as_bytes());
}

#[tokio::test]
async fn a_dry_run_says_what_would_be_done_and_changes_nothing() {
    let fake = filled().await;
    fake.move_leader("t", 0, 1);
    let before = state(&fake).await;
    check_with_input(
        &fake,
        &[
            ("topic delete t absent --if-exists --dry-run", ""),
            ("topic delete t --dry-run --output json", ""),
            ("topic delete-records t -p 0 --before -3 --dry-run", ""),
            ("topic delete-records t -p 0 --before 99 --dry-run", ""),
            ("topic elect-leaders --dry-run", ""),
            ("topic elect-leaders --unclean --dry-run", ""),
            ("topic reassign t -p 0 --replicas 2 --dry-run", ""),
            ("topic apply - --dry-run", r#"[{"name":"t","replicationFactor":1},{"name":"u"}]"#),
            ("cluster remove-controller 1 --dry-run", ""),
            ("cluster remove-controller 7 --dry-run", ""),
            ("cluster unregister 1 --dry-run", ""),
            ("cluster settle --brokers 3 --controllers 2 --controller-address c{id} --no-rebalance --dry-run", ""),
        ],
        expect![[r#"
            $ semel topic delete t absent --if-exists --dry-run
            would delete topic t with 1 partition and all its records
            ! nothing was changed (--dry-run)
            $ semel topic delete t --dry-run --output json
            {
              "actions": [
                "delete topic t with 1 partition and all its records"
              ],
              "dry_run": true
            }
            $ semel topic delete-records t -p 0 --before -3 --dry-run
            would delete the records of t-0 before offset 7: 7 of 10 offsets
            ! nothing was changed (--dry-run)
            $ semel topic delete-records t -p 0 --before 99 --dry-run
            ! semel: offset 99 is past the end of t-0, 10
            exit 1
            $ semel topic elect-leaders --dry-run
            would elect broker 0 as leader of t-0
            ! nothing was changed (--dry-run)
            $ semel topic elect-leaders --unclean --dry-run
            ! there is nothing to do (--dry-run)
            $ semel topic reassign t -p 0 --replicas 2 --dry-run
            would reassign t-0 from brokers 0,1 to 2
            ! nothing was changed (--dry-run)
            $ semel topic apply - --dry-run
            topic t (dry run): 1 replica of each partition
            topic u (dry run): created with 1 partition, 1 replica of each
            $ semel cluster remove-controller 1 --dry-run
            would remove controller 1 from the quorum, which leaves 0 voters
            ! nothing was changed (--dry-run)
            $ semel cluster remove-controller 7 --dry-run
            ! semel: there is no controller 7
            !   see the controllers: semel cluster quorum
            exit 1
            $ semel cluster unregister 1 --dry-run
            ! semel: broker 1 is serving
            !   stop it first, or it will register again
            exit 1
            $ semel cluster settle --brokers 3 --controllers 2 --controller-address c{id} --no-rebalance --dry-run
            controllers that would be added to the quorum: 2
            ! nothing was changed (--dry-run)
        "#]],
    )
    .await;
    assert_eq!(state(&fake).await, before);
}

#[tokio::test]
async fn a_dry_run_of_settle_unregisters_no_broker() {
    let fake = filled().await;
    fake.stop(2);
    let ran = semel(&fake, "cluster settle --brokers 2 --dry-run", "").await;
    assert_eq!(ran.out, "brokers that would be unregistered: 2\n", "{}", ran.err);
    let ran = semel(&fake, "cluster unregister 2 --dry-run", "").await;
    assert_eq!(ran.out, "would unregister broker 2, which holds 0 replicas\n", "{}", ran.err);
}

#[tokio::test]
async fn a_user_at_a_terminal_is_asked_before_something_is_lost() {
    let fake = filled().await;
    let before = state(&fake).await;
    for (args, action) in [
        ("topic delete t", "delete topic t with 1 partition and all its records"),
        (
            "topic delete-records t -p 0 --before 4",
            "delete the records of t-0 before offset 4: 4 of 10 offsets",
        ),
        (
            "topic alter t --set retention.ms=1h",
            "change retention.ms of topic t from 604800000 to 1h, which may delete records",
        ),
        ("topic alter t -r 1", "lower the replication factor of topic t from 2 to 1"),
        ("topic reassign t -p 0 --replicas 2", "reassign t-0 from brokers 0,1 to 2"),
        ("group reset-offsets g -t t --to end", "reset the offset of group g in t-0 to 10"),
        ("cluster remove-controller 1", "remove controller 1 from the quorum, which leaves 0 voters"),
    ] {
        let ran = semel(&fake, args, "y\n").await;
        let refusal =
            format!("This would:\n  {action}\nsemel: there is no terminal to confirm this at: add --yes\n");
        assert_eq!((ran.code, ran.err), (1, refusal));
        for answer in ["n\n", "\n", "", "yesterday\n"] {
            let ran = at_terminal(&fake, args, answer).await;
            assert_eq!(
                (ran.code, ran.err),
                (1, format!("This will:\n  {action}\nContinue? [y/N] semel: cancelled\n"))
            );
        }
    }
    assert_eq!(state(&fake).await, before);
    for (args, answer, is_asked) in [
        ("topic alter t --set retention.ms=-1", "", false),
        ("topic elect-leaders", "", false),
        ("topic delete-records t -p 0 --before 4 --yes", "", false),
        ("topic delete-records t -p 0 --before 5", "y\n", true),
        ("topic delete t", " YES\r\n", true),
    ] {
        let ran = at_terminal(&fake, args, answer).await;
        assert_eq!((ran.code, ran.err.contains("Continue?")), (0, is_asked), "{args}: {}", ran.err);
    }
    assert_eq!(semel(&fake, "topic list", "").await.out, "");
}

#[tokio::test]
async fn a_profile_gives_what_no_flag_does() {
    let (one, two) = (FakeCluster::start(1).await, FakeCluster::start(1).await);
    one.create_topic("in-one", 1);
    two.create_topic("in-two", 1);
    let (one, two) = (&one.addresses()[0], &two.addresses()[0]);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("semel/profiles.toml");
    let run = async |args: &str| {
        let args: Vec<&str> = args.split_whitespace().collect();
        semel_as(&[], &args, b"", |_, global| global.profile_file = Some(path.clone())).await
    };
    for args in [
        &format!("profile set one --server {one} --timeout 1m"),
        &format!("profile set two --server {two}"),
        "profile use one",
    ] {
        assert_eq!(run(args).await.code, 0, "{args}");
    }
    assert!(run("topic list").await.out.contains("in-one"));
    assert!(run("topic list --profile two").await.out.contains("in-two"));
    assert!(run(&format!("topic list --server {two}")).await.out.contains("in-two"));
    assert!(run("topic list --profile tow").await.err.contains("did you mean two?"));
    assert!(run("profile set three").await.err.contains("nothing to save"));
    let shown = async |args| serde_json::from_str::<serde_json::Value>(&run(args).await.out).unwrap();
    assert_eq!(shown("profile show --output json").await["timeout"], "60s");
    assert!(shown("profile set one --unset timeout --output json").await["timeout"].is_null());
    assert_eq!(run("profile delete one --dry-run").await.out, "would delete profile one\n");
    assert_eq!(run("profile delete one --yes").await.code, 0);
    let left = shown("profile list --output json").await;
    assert!(
        left.as_array().unwrap().len() == 1 && left[0]["name"] == "two" && left[0]["in_use"] == false,
        "{left}"
    );

    let by_hand = format!(
        "\u{feff}current = 'a'\r\n[profiles.a]\r\nserver = ['{one}']\r\ntimeout = 20\r\n[profiles.b]\r\ntls-dir = 'certs'\r\n"
    );
    std::fs::write(&path, by_hand).unwrap();
    assert!(run("topic list").await.out.contains("in-one"));
    let ran = run(&format!("topic list --profile b --server {one}")).await;
    assert!(ran.err.contains(folder.path().join("semel/certs").to_str().unwrap()), "{}", ran.err);
    std::fs::write(&path, "[profiles.a]\nsevrer = 'x'\n").unwrap();
    assert!(run("profile list").await.err.contains("profiles.toml, line 2: unknown field `sevrer`"));
}

#[tokio::test]
async fn each_shell_gets_a_script_with_the_commands_and_flags() {
    for shell in ["bash", "ZSH", "fish", "powershell", "elvish"] {
        let ran = semel_with(&[], &["completion", shell], b"").await;
        assert!(
            ["reset-offsets", "connect-wait", "yes"].iter().all(|word| ran.out.contains(word)),
            "{shell}"
        );
    }
}

#[tokio::test]
async fn a_node_that_does_not_listen_yet_is_waited_for() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    // Bound and not listening: it refuses connections.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let late = [socket.local_addr().unwrap().to_string()];
    let ran = semel_with(&late, &["topic", "list", "--connect-wait", "1s"], b"").await;
    assert!(ran.code == 1 && ran.err.contains("semel: no server answers"), "{}", ran.err);

    let line = ["semel", "--server", &late[0], "topic", "list", "--connect-wait", "5m"];
    let (cli, invocation) = crate::parse::<Cli>(line).unwrap();
    let (out, err) = (Shared::default(), Shared::default());
    let io = Io::fake(io::empty(), out.clone(), err.clone());
    let (said, broker) = (err.clone(), fake.addresses().remove(0));
    tokio::spawn(async move {
        while said.text().is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        let listener = socket.listen(8).unwrap();
        loop {
            let mut from = listener.accept().await.unwrap().0;
            let mut to = tokio::net::TcpStream::connect(&broker).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut from, &mut to).await });
        }
    });
    assert_eq!(run_on(cli.command, cli.global, &invocation, io).await, 0, "{}", err.text());
    assert!(
        err.text().starts_with("waiting up to 5 min for a node to start") && err.text().lines().count() == 1
    );
    assert!(out.text().starts_with("TOPIC"));
}
