//! Dead letters against a fake cluster.

use semel_client::{
    DEAD_LETTER_ATTEMPTS, DEAD_LETTER_CAUSE, DEAD_LETTER_ERROR, DEAD_LETTER_GROUP, DEAD_LETTER_OFFSET,
    DEAD_LETTER_PARTITION, DEAD_LETTER_TIMESTAMP, DEAD_LETTER_TOPIC, DEAD_LETTER_UNCERTAIN,
};

use super::*;

/// A dead letter of `orders-1`; of a producer's without a group.
fn letter(value: &str, group: Option<&str>, cause: &str) -> v1::Record {
    let header =
        |key: &str, value: &str| v1::Header { key: key.to_owned(), value: Some(value.to_owned().into()) };
    let mut headers = vec![
        header("source", "shop"),
        header(DEAD_LETTER_TOPIC, "orders"),
        header(DEAD_LETTER_PARTITION, "1"),
        header(DEAD_LETTER_TIMESTAMP, "1700000000000"),
        header(DEAD_LETTER_ERROR, &format!("cannot read the order: {cause}")),
        header(DEAD_LETTER_CAUSE, cause),
        header(DEAD_LETTER_ATTEMPTS, "5"),
    ];
    headers.push(match group {
        Some(group) => header(DEAD_LETTER_GROUP, group),
        None => header(DEAD_LETTER_UNCERTAIN, "true"),
    });
    headers.extend(group.map(|_| header(DEAD_LETTER_OFFSET, "42")));
    v1::Record { headers, ..record(value, 1_700_000_100_000) }
}

async fn stage() -> FakeCluster {
    let fake = FakeCluster::start(1).await;
    ["orders", "dead", "other"].iter().for_each(|topic| fake.create_topic(topic, 2));
    fake.put(
        "dead",
        0,
        [
            letter("a", Some("billing"), "invalid digit at column 3"),
            letter("b", Some("billing"), "invalid digit at column 17"),
            letter("c", Some("mail"), "no address"),
            record("no letter", 1),
        ],
    );
    fake.put("dead", 1, [letter("d", None, "MESSAGE_TOO_LARGE"), letter("e", Some("mail"), "no address")]);
    fake
}

fn committed(fake: &FakeCluster, topic: &str) -> Vec<(usize, String)> {
    let text = |record: v1::Record| String::from_utf8(record.value.unwrap().to_vec()).unwrap();
    (0..2)
        .flat_map(|at| fake.committed(topic, at).into_iter().map(move |record| (at, text(record))))
        .collect()
}

#[tokio::test]
async fn dead_letters_are_listed_and_shown() {
    let fake = stage().await;
    check(&fake, expect![[r#"
            $ semel dlq list dead
            TOPIC   GROUP    LETTERS  PUT BACK  LAST                      EXAMPLE  CAUSE
            orders  -              1         0  2023-11-14T22:15:00.000Z  1/0      MESSAGE_TOO_LARGE
            orders  billing        2         0  2023-11-14T22:15:00.000Z  0/1      invalid digit at column #
            orders  mail           2         0  2023-11-14T22:15:00.000Z  1/1      no address
            ! not counted: 1 record without dead-letter headers
            $ semel dlq list dead --each --group mail
            LETTER  FROM            GROUP  DIED                      STATE    CAUSE
            0/2     orders-1 at 42  mail   2023-11-14T22:15:00.000Z  waiting  no address
            1/1     orders-1 at 42  mail   2023-11-14T22:15:00.000Z  waiting  no address
            ! not counted: 1 record without dead-letter headers
            $ semel dlq list dead --cause column
            TOPIC   GROUP    LETTERS  PUT BACK  LAST                      EXAMPLE  CAUSE
            orders  billing        2         0  2023-11-14T22:15:00.000Z  0/1      invalid digit at column #
            ! not counted: 1 record without dead-letter headers
            $ semel dlq list dead --from elsewhere
            TOPIC  GROUP  LETTERS  PUT BACK  LAST  EXAMPLE  CAUSE
            ! not counted: 1 record without dead-letter headers
            ! no dead-letter record in dead matches
            $ semel dlq show dead 0/1
            record   0/1 of dead, waiting
            from     orders-1 at 42, timestamp 2023-11-14T22:13:20.000Z
            failed   2023-11-14T22:15:00.000Z, after 5 attempts
            why      group billing could not handle it
            error    cannot read the order: invalid digit at column 17
            key      k
            header   source: shop
            value    b
            $ semel dlq show dead 1/0
            record   1/0 of dead, waiting
            from     orders-1, timestamp 2023-11-14T22:13:20.000Z
            failed   2023-11-14T22:15:00.000Z, after 5 attempts
            why      its producer stopped retrying; it may still have been delivered
            error    cannot read the order: MESSAGE_TOO_LARGE
            key      k
            header   source: shop
            value    d
            $ semel dlq show dead 0/3
            ! semel: there is no dead-letter record at 0/3 of dead
            !   list them: semel dlq list dead --each
            exit 1
            $ semel dlq show dead 7/0
            ! semel: there is no dead-letter record at 7/0 of dead
            !   list them: semel dlq list dead --each
            exit 1
            $ semel --output json dlq list dead --letter 0/2,1/1
            [
              {
                "cause": "no address",
                "example": "1/1",
                "group": "mail",
                "last": "2023-11-14T22:15:00.000Z",
                "letters": 2,
                "put_back": 0,
                "topic": "orders"
              }
            ]
            ! not counted: 1 record without dead-letter headers
            $ semel --output json dlq list dead --each --letter 0/2
            {"attempts":5,"cause":"no address","died":"2023-11-14T22:15:00.000Z","error":"cannot read the order: no address","group":"mail","headers":[{"key":"source","value":"shop"}],"key":"k","letter":"0/2","offset":42,"partition":1,"put_back":false,"timestamp":1700000000000,"topic":"orders","uncertain":false,"value":"c"}
            ! not counted: 1 record without dead-letter headers
        "#]])
    .await;
}

#[tokio::test]
async fn each_letter_is_put_back_once_whatever_is_chosen() {
    let fake = stage().await;
    assert_eq!(semel(&fake, "topic alter --yes orders --set retention.ms=-1", "").await.code, 0);
    check(
        &fake,
        expect![[r#"
            $ semel dlq replay dead --dry-run
            TOPIC   GROUP    LETTERS  PUT BACK  LAST                      EXAMPLE  CAUSE
            orders  billing        2         0  2023-11-14T22:15:00.000Z  0/1      invalid digit at column #
            orders  mail           2         0  2023-11-14T22:15:00.000Z  1/1      no address
            ! would replay: 4 records to orders; nothing was changed (--dry-run)
            ! skipped: 1 record that may have been delivered (add --uncertain to replay them)
            $ semel dlq replay dead --cause column --at-once 1
            ! replayed: 2 records to orders
            $ semel dlq list dead
            TOPIC   GROUP    LETTERS  PUT BACK  LAST                      EXAMPLE  CAUSE
            orders  -              1         0  2023-11-14T22:15:00.000Z  1/0      MESSAGE_TOO_LARGE
            orders  billing        2         2  2023-11-14T22:15:00.000Z  0/1      invalid digit at column #
            orders  mail           2         0  2023-11-14T22:15:00.000Z  1/1      no address
            ! not counted: 1 record without dead-letter headers
            $ semel dlq replay dead --letter 1/1 --to other
            ! note: found no group or queue that reads topic other
            ! note: old records get the current time as their timestamp, so that topic other retains them
            ! replayed: 1 record to other
            $ semel dlq replay dead
            ! replayed: 1 record to orders
            ! skipped: 1 record that may have been delivered (add --uncertain to replay them)
            $ semel dlq replay dead
            ! no matching records are waiting in dead
            ! skipped: 1 record that may have been delivered (add --uncertain to replay them)
            $ semel --output json dlq replay dead --uncertain
            {
              "dry_run": false,
              "notes": [],
              "put_back": 1,
              "risks": [],
              "topics": {
                "orders": 1
              },
              "uncertain": 0,
              "withheld": 0,
              "without_copy": 0
            }
            $ semel dlq list dead --each
            LETTER  FROM            GROUP    DIED                      STATE     CAUSE
            0/0     orders-1 at 42  billing  2023-11-14T22:15:00.000Z  replayed  invalid digit at column 3
            0/1     orders-1 at 42  billing  2023-11-14T22:15:00.000Z  replayed  invalid digit at column 17
            0/2     orders-1 at 42  mail     2023-11-14T22:15:00.000Z  replayed  no address
            1/0     orders-1        -        2023-11-14T22:15:00.000Z  replayed  MESSAGE_TOO_LARGE
            1/1     orders-1 at 42  mail     2023-11-14T22:15:00.000Z  replayed  no address
            ! not counted: 1 record without dead-letter headers
        "#]],
    )
    .await;
    let texts =
        |of: &[(usize, &str)]| of.iter().map(|(at, text)| (*at, (*text).to_owned())).collect::<Vec<_>>();
    assert_eq!(committed(&fake, "orders"), texts(&[(1, "a"), (1, "b"), (1, "c"), (1, "d")]));
    assert_eq!(committed(&fake, "other").into_iter().map(|(_, text)| text).collect::<Vec<_>>(), ["e"]);
    // As it was before it died.
    let back = &fake.committed("orders", 1)[0];
    assert_eq!((back.headers.len(), back.timestamp_ms), (1, Some(1_700_000_000_000)));
    // With that time, retention would have deleted it.
    let moved: Vec<_> = (0..2).flat_map(|at| fake.committed("other", at)).collect();
    assert!(moved[0].timestamp_ms > Some(1_700_000_100_000));
}

#[tokio::test]
async fn a_replay_that_is_disturbed_doubles_nothing() {
    let fake = stage().await;
    for fault in [Fault::DropAnswer, Fault::Refuse(ErrorCode::NotEnoughReplicas), Fault::DropRequest] {
        fake.fault("orders", 1, fault);
    }
    let ran = semel(&fake, "dlq replay dead --letter 0/0", "").await;
    assert_eq!(ran.code, 0, "{}", ran.err);
    fake.fault("orders", 1, Fault::Refuse(ErrorCode::InvalidRecord));
    let ran = semel(&fake, "dlq replay dead", "").await;
    assert_eq!((ran.code, committed(&fake, "orders").len()), (1, 1));
    expect![[r#"
        semel: the replay is incomplete (0 replayed; run the command again for the rest): cannot append to orders-1: BROKER0 rejected it, and the error is not retriable: INVALID_RECORD: ordered by the test
    "#]].assert_eq(&ran.err);
    let ran = semel(&fake, "dlq replay dead", "").await;
    assert_eq!((ran.code, committed(&fake, "orders").len()), (0, 4), "{}", ran.err);
}
