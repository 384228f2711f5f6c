//! Other tools' command lines parse as Semel's, or fail with Semel's form.

use proptest::{collection::vec, prelude::*, sample::select};

use crate::tests::Cli;

fn parse(line: &str) -> Result<String, clap::Error> {
    crate::parse::<Cli>(["semel"].into_iter().chain(line.split(' '))).map(|(cli, _)| format!("{cli:?}"))
}

#[test]
fn exact_equivalents_run() {
    for (foreign, own) in [
        ("topic consume a b -n5 --offset -3 -X brokers=h", "consume a b -c 5 -o -3 --server h"),
        ("-b h -t a -P -K: -Z", "produce a -k : --null= --server h"),
        ("-C -b h -t a -eq -o -1", "consume a -e -q -o -1 --server h"),
        ("consume --topic a --from-beginning --null=-n", "consume a --null=-n"),
        (
            "kafka-topics.sh --bootstrap-server h --create --topic a --config k=v",
            "topic create a --set k=v --server h",
        ),
        ("kafka-transactions.sh --bootstrap-server h list", "txn list --server h"),
        ("kafka-log-dirs.sh --broker-list 1 --describe", "cluster log-dirs -b 1"),
        ("-C -t a -o e@1000", "consume a --to @1000"),
        ("kcat -C -t a -oe@2000 -o s@1000", "consume a --from @1000 --to @2000"),
        ("topic produce a -H sig:YQ== --header=b:1 -Hc=d:e", "produce a -H sig=YQ== -H b=1 -H c=d:e"),
        ("-P -t a -H b:c=d", "produce a -H b:c=d"),
        ("topic alter a --config k=v", "topic alter a --set k=v"),
        ("topic delete a --brokers=h", "topic delete a --server h"),
        ("cluster info --format json", "cluster status --output json"),
        ("cluster settle --brokers 3 -b h", "cluster settle --brokers 3 --server h"),
        ("group --describe --group g --members", "group describe g"),
    ] {
        assert_eq!(parse(foreign).expect(foreign), parse(own).unwrap());
    }
    assert_eq!(parse("version").unwrap_err().kind(), clap::error::ErrorKind::DisplayVersion);
}

#[test]
fn destructive_and_ambiguous_commands_show_the_right_form() {
    for (line, advice) in [
        ("group seek g --to start --topics a", "`semel group reset-offsets g --to start --topic a`"),
        ("group seek g --to start", "semel group reset-offsets"),
        ("group reset-offsets g -t a --to-latest", "`semel group reset-offsets g -t a --to latest`"),
        ("topic --delete --topic a.*", "`semel topic delete 'a.*'`"),
        ("topic alter-config a --delete k", "`semel topic alter a --unset k`"),
        ("topic add-partitions a -n 2", "the new total"),
        ("topic produce a -k 42", "--key KEY"),
        (
            "group seek g --to end --topics a,b",
            "--topic a`, then `semel group reset-offsets g --to end --topic b`",
        ),
        (
            "group --reset-offsets --group g --topic a:0,1 --topic=b --to-latest",
            "g --topic a --partition 0,1 --to latest`, then `semel group reset-offsets g --topic b --to latest`",
        ),
        ("group seek g --to 1795986000 --topics a", "--to=@1795986000"),
        ("topic --delete --topic a,b", "`semel topic delete a b`"),
        ("consume a -o s@1000 -o e@2000", "--to END"),
        ("rpk topic consume a -f %v{hex}", "no modifiers"),
        ("topic consume a -f %T", "is the timestamp"),
        ("consume a -n 0", "without a limit"),
        ("consume a -o :end", "--exit-at-end"),
        ("topic list -X pass=hunter2", "--password-file"),
        ("cluster config set k v", "semel config set"),
        ("-b", "--server"),
    ] {
        let error = parse(line).expect_err(line);
        let text = error.to_string();
        assert!(
            error.exit_code() == 2 && text.contains(advice) && !text.contains("hunter2"),
            "{line}: {text}"
        );
    }
}

#[test]
fn every_replacement_is_a_command() {
    for (_, replacement) in crate::habits::rules::COMMANDS {
        assert_eq!(
            parse(format!("{replacement} --help").trim()).unwrap_err().exit_code(),
            0,
            "{replacement}"
        );
    }
}

/// A command of another tool, followed by its flags and by odd values.
fn foreign_line() -> impl Strategy<Value = String> {
    let commands: Vec<_> = crate::habits::rules::COMMANDS
        .iter()
        .flat_map(|(names, own)| names.split('|').chain([*own]))
        .collect();
    let flags: Vec<_> =
        crate::habits::rules::FLAGS.iter().flat_map(|(_, names, _)| names.split('|')).collect();
    let value = "[-=,:@%{}'aeé019]{0,5}";
    let word = prop_oneof![
        select(flags.clone()).prop_map(str::to_owned),
        (select(flags), value).prop_map(|(flag, value)| format!("{flag}={value}")),
        value,
    ];
    (select(commands), vec(word, 0..6)).prop_map(|(command, words)| format!("{command} {}", words.join(" ")))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Here and not in `tests/fuzz`, because the translation needs the whole command tree.
    #[test]
    fn any_line_parses_or_gets_a_message(line in foreign_line()) {
        if let Err(error) = parse(&line) {
            prop_assert!(!error.to_string().is_empty());
        }
    }
}
