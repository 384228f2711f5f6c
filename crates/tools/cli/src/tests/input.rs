//! Flags and files as people type and save them.

use semel_client::PartitionIndex;

use super::*;

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect()
}

/// Every way in which an editor saves `text`.
fn saved(text: &str) -> Vec<Vec<u8>> {
    let crlf = text.replace('\n', "\r\n");
    vec![
        text.into(),
        crlf.clone().into(),
        format!("\u{feff}{text}").into(),
        format!("\u{feff}{crlf}").into(),
        utf16(&crlf, u16::to_le_bytes),
        utf16(text, u16::to_be_bytes),
    ]
}

/// The records that `produce` makes of `input`, and its notes.
async fn produced(flags: &str, input: &[u8]) -> (Vec<v1::Record>, String) {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    let args: Vec<&str> = ["produce", "t", "-q"].into_iter().chain(flags.split_whitespace()).collect();
    let ran = semel_with(&fake.addresses(), &args, input).await;
    assert_eq!(ran.code, 0, "{}", ran.err);
    (fake.records("t", 0), ran.err)
}

/// `key=value` of each record, with `null` for null.
fn pairs(records: &[v1::Record]) -> Vec<String> {
    let text = |bytes: Option<&[u8]>| String::from_utf8(bytes.unwrap_or(b"null").to_vec()).unwrap();
    records.iter().map(|one| format!("{}={}", text(one.key.as_deref()), text(one.value.as_deref()))).collect()
}

#[tokio::test]
async fn text_gives_the_same_records_however_it_was_saved() {
    for input in saved("größe:😀\nbob:NULL\n") {
        let (records, notes) = produced("-k : --null NULL", &input).await;
        assert_eq!((pairs(&records).join(" ").as_str(), notes.as_str()), ("größe=😀 bob=null", ""));
    }
    for input in saved("{\"key\":\"a\",\"value\":\"1\"}\n\n{\"value\":null}") {
        assert_eq!(pairs(&produced("--json", &input).await.0), ["a=1", "null=null"]);
    }
    for input in saved("a;b") {
        assert_eq!(pairs(&produced("-D ;", &input).await.0), ["null=a", "null=b"]);
    }
    for input in saved("") {
        assert_eq!(produced("", &input).await.0, []);
    }
    // Longer than any buffer, with surrogate pairs across every boundary for one of the two.
    for start in ["", "x"] {
        let line = format!("{start}{}", "😀".repeat(20_000));
        let (records, _) = produced("", &utf16(&format!("a\n{line}\n"), u16::to_le_bytes)).await;
        assert!(pairs(&records) == ["null=a".to_owned(), format!("null={line}")]);
    }
}

#[tokio::test]
async fn binary_and_raw_input_passes_byte_for_byte() {
    for (flags, input) in [
        ("", &b"\xff\xfd\x01\x02\n\x03\r\n"[..]),
        ("--raw", b"\xff\xfe\x81\x62\x93\n"),
        ("", b"\x08\x01\x12\r\n\x08\x02\r\n"),
        ("--raw", b"\xef\xbb\xbfa\r\n\nb\r\n"),
        ("--raw -k :", b"\xff\xfea\0\n\0\n\n"),
    ] {
        let (records, _) = produced(flags, input).await;
        let joined: Vec<u8> =
            records.iter().flat_map(|one| [one.value.as_deref().unwrap(), b"\n"].concat()).collect();
        assert_eq!(joined, input);
    }
    let text = utf16("a\r\n", u16::to_le_bytes);
    assert_eq!(produced("--whole -l -", &text).await.0[0].value.as_deref(), Some(&text[..]));
}

#[tokio::test]
async fn what_is_ambiguous_in_lines_is_named() {
    for (flags, input, expected, note) in [
        ("-k :", "alice:1\n\nbob:2\n", "alice=1 bob=2", "note: 1 blank line skipped"),
        ("-k :", "alice:1\n  \n", "alice=1", "note: 1 blank line skipped"),
        ("", "  \n", "null=  ", ""),
        ("", "a\rb", "null=a\rb", "warning: standard input has a CR inside its first line"),
        ("", "a\n\n", "null=a null=", "note: 1 blank line produced with an empty value; --skip-blank"),
        ("--skip-blank", "a\r\n\r\nb", "null=a null=b", ""),
        ("", "a\nb\r\n", "null=a null=b\r", "note: 1 line kept a CR"),
        ("", "a\0b\0c\0", "null=a\0b\0c\0", ""),
    ] {
        let (records, notes) = produced(flags, input.as_bytes()).await;
        assert_eq!(pairs(&records).join(" "), expected);
        assert!(notes.starts_with(note) && notes.is_empty() == note.is_empty(), "{input:?}: {notes}");
    }
}

#[tokio::test]
async fn json_records_may_hold_any_json_and_any_spelling_of_a_time() {
    let input = r#"{"key":42,"value":{"z":1.10,"amount":12345678901234567890123},"timestamp":1700000000}
{"key":true,"value":[1, 2],"timestamp":"2023-11-14T23:13:20+01:00","partition":"0","headers":{"n":7}}
{"value":"ms","timestamp":"1700000000000"}
{"value":"consumed","timestamp":1700000000,"offset":3}"#;
    let (records, notes) = produced("--json", input.as_bytes()).await;
    assert_eq!(pairs(&records)[..2], [r#"42={"z":1.10,"amount":12345678901234567890123}"#, "true=[1, 2]"]);
    assert_eq!(records[1].headers, [v1::Header { key: "n".to_owned(), value: Some("7".into()) }]);
    let times: Vec<_> = records.iter().map(|record| record.timestamp_ms.unwrap()).collect();
    assert_eq!(times, [1_700_000_000_000, 1_700_000_000_000, 1_700_000_000_000, 1_700_000_000]);
    assert!(notes.starts_with("note: 1 timestamp read as seconds"), "{notes}");
}

#[tokio::test]
async fn a_file_of_topics_is_read_however_it_was_written() {
    let fake = FakeCluster::start(1).await;
    let apply =
        async |input: &[u8]| semel_with(&fake.addresses(), &["topic", "apply", "--yes", "-"], input).await;
    let first = "[{\"name\":\"t\",\"partitions\":2,\n\"config\":{\"retention.ms\":3600000}}]\n";
    assert_eq!(apply(first.as_bytes()).await.out, "topic t: created with 2 partitions, 1 replica of each\n");
    let others = [
        r#"{"name":"t","partitions":"2","replication_factor":1.0,"configs":{"retention.ms":3.6e+06}}"#,
        r#"[{"name":"t","partitions":null,"config":{"retention.ms":"1h"}}]"#,
    ];
    for input in saved(first).into_iter().chain(others.map(Vec::from)) {
        let ran = apply(&input).await;
        assert_eq!(ran.out, "topic t: up to date\n", "{}", ran.err);
    }
    assert!(apply(b"[{\"name\":\"gr\xf6\"}]").await.err.contains("line 1 is not UTF-8"));
    assert!(apply(br#"[{"name":"t","config":{"a":{}}}]"#).await.err.contains("a must be a string, a number"));
}

#[test]
fn flags_take_units_lists_and_any_letter_case() {
    let parse = |line: &str| {
        let words = shlex::split(&format!("semel {line}")).unwrap();
        crate::parse::<Cli>(words).map(|(cli, _)| format!("{cli:?}"))
    };
    for (typed, plain) in [
        ("cluster rebalance --throttle 50MB", "cluster rebalance --throttle 50000000"),
        ("cluster drain 1 --throttle 1GiB/s", "cluster drain 1 --throttle 1073741824"),
        (
            "cluster settle --yes --brokers 1 --max-wait 20m",
            "cluster settle --yes --brokers 1 --patience 1200",
        ),
        (
            "cluster make-way --yes --brokers 1 --patience 1h",
            "cluster make-way --yes --brokers 1 --patience 3600",
        ),
        ("cluster log-dirs -b '1, 2'", "cluster log-dirs -b 1,2"),
        ("topic list --timeout 2m --output JSON", "topic list --timeout 120 --output json"),
        ("topic create t --assign '0 = 1, 2' --dry-run", "topic create t --assign 0=1,2 --validate-only"),
        ("txn list --open-for 7d", "txn list --open-for 604800"),
        ("txn find-hanging --open-for 15m", "txn find-hanging"),
        ("produce t -z ZSTD --acks -1 --linger-ms 1s", "produce t -z zstd --linger-ms 1000"),
        ("produce t --batch-bytes 1MB --acks 1", "produce t --batch-bytes 1000000 --acks leader"),
        (
            "consume t -o EARLIEST -c 1_000 --isolation READ_COMMITTED",
            "consume t -c 1000 --isolation committed",
        ),
        ("consume t --from -1h", "consume t --from @-60m"),
        ("bench produce t -s 1KiB --seconds 1m -n 1_000", "bench produce t -s 1024 --seconds 60 -n 1000"),
        ("bench consume t --seconds 1m", "bench consume t --seconds 60"),
    ] {
        assert_eq!(parse(typed).expect(typed), parse(plain).expect(plain));
    }
    for (line, message) in [
        ("topic list --timeout 500ms", "a whole number of seconds"),
        ("topic list --timeout 2d", "1 to 86400 seconds"),
        ("topic list --timeout 3M", "minutes or months"),
        ("cluster rebalance --throttle 0", "leave the flag out"),
        ("cluster rebalance --throttle 7d", "expected a size"),
        ("bench produce t --size 1GB", "1 B to 64.0 MiB"),
        ("consume t --from 1h", "such as -20m"),
    ] {
        let error = parse(line).unwrap_err();
        assert!(error.exit_code() == 2 && error.to_string().contains(message), "{line}: {error}");
    }
}

#[test]
fn a_server_needs_no_port_and_may_have_a_scheme() {
    let (cli, _) =
        crate::parse::<Cli>(["semel", "topic", "list", "--server", "localhost, http://h:1/,::1,"]).unwrap();
    assert_eq!(cli.global.servers().unwrap(), ["localhost:9190", "h:1", "[::1]:9190"]);
}

#[tokio::test]
async fn a_reset_says_what_it_understood() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    let cluster = semel_client::Cluster::connect(&fake.addresses(), Default::default()).await.unwrap();
    let now = cluster.now().get();
    let times = [1_600_000_000_000, 1_700_000_000_000, now - 7_200_000, now - 1_800_000, now];
    fake.put("t", 0, times.map(|time| record("v", time)));
    for (to, code, offset, message) in [
        ("@1700000000", 0, 1, "time: 2023-11-14T22:13:20.000Z ("),
        ("@1700000000", 0, 1, "the number was read as seconds"),
        ("-1h", 0, 3, " ago)"),
        (
            "1798259927000",
            1,
            3,
            "it looks like the time 2026-12-26T04:38:47.000Z: for that, write --to @1798259927000",
        ),
        ("1798259927", 1, 3, "is outside t-0, which starts at 0 and ends at 5"),
        ("EARLIEST", 0, 0, ""),
        ("5", 0, 5, ""),
        ("9", 0, 9, "warning: offset 9 is outside t-0"),
    ] {
        let ran = semel(&fake, &format!("group reset-offsets --yes g -t t --to {to}"), "").await;
        assert!(ran.err.contains(message) && ran.err.is_empty() == message.is_empty(), "{to}: {}", ran.err);
        let committed = cluster.group("g").position("t", PartitionIndex(0)).await.unwrap().unwrap();
        assert_eq!((ran.code, committed.get()), (code, offset), "{to}");
    }
    // As milliseconds the first would delete nothing and the second everything.
    for before in ["@1700000000", "@1700000000000000"] {
        let ran = semel(&fake, &format!("topic delete-records --yes t -p 0 --before {before}"), "").await;
        assert!(ran.code == 1 && ran.err.contains("write --before @2023-11-14T22:13:20.000Z"), "{}", ran.err);
    }
    assert_eq!(semel(&fake, "consume t -e -o -1h -f %o,", "").await.out, "3,4,");
    assert_eq!(semel(&fake, "consume t -e -f %o,", "").await.out, "0,1,2,3,4,");
}

#[tokio::test]
async fn utf16_without_ascii_is_converted() {
    for line in ["你".repeat(2050), "😀".repeat(9000)] {
        let (records, notes) = produced("", &utf16(&format!("{line}\r\nb\r\n"), u16::to_le_bytes)).await;
        assert!(pairs(&records) == [format!("null={line}"), "null=b".to_owned()] && notes.is_empty());
    }
    assert_eq!(pairs(&produced("", &utf16("你好", u16::to_be_bytes)).await.0), ["null=你好"]);
}

#[tokio::test]
async fn input_that_breaks_the_promise_of_its_mark_is_refused() {
    for input in [&b"\xff\xfea\0\n"[..], b"\xef\xbb\xbf\x80\r\nb\r\n"] {
        let mut reader = crate::lines::RecordReader::new(Box::new(input), b"\n", false).unwrap();
        assert!(reader.next().unwrap_err().to_string().contains("add --raw"));
    }
}

#[tokio::test]
async fn rpk_values_in_semel_commands_keep_their_meaning_with_a_warning() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    assert!(semel(&fake, "produce t -H sig:YQ==", "1").await.err.contains("NAME:VALUE"));
    assert_eq!(fake.records("t", 0)[0].headers[0].key, "sig:YQ");
    for (format, out, warns) in [("%v{hex}", "1{hex}", true), (r"{%s\x7b%%s{", "{1{%s{", false)] {
        let ran = semel(&fake, &format!("consume t -e -f {format}"), "").await;
        assert_eq!((ran.out.as_str(), ran.err.contains("modifiers")), (out, warns));
    }
}
