use std::{future::ready, io};

use semel_client::{
    Error,
    mirror_v1::{CheckSourceResponse, CutoverResponse, Evidence, Finding, TopicStatus, evidence::Topic},
};

use super::*;

fn failed(code: ErrorCode) -> Result<CutoverResponse, Error> {
    let cause = Box::new(v1::Error::new(code, "no"));
    Err(Error::Call { doing: "cut over".into(), address: "b1".into(), attempts: 1, uncertain: false, cause })
}

fn waiting(lag: i32) -> Result<CutoverResponse, Error> {
    Ok(CutoverResponse { waiting_for: vec![format!("lag {lag}")], evidence: None })
}

/// The outcome of these attempts, and standard error.
async fn attempts(
    mut responses: Vec<Result<CutoverResponse, Error>>,
    wait: Option<Duration>,
) -> (Result<CutoverResponse, Error>, String) {
    let err = tempfile::NamedTempFile::new().unwrap();
    let mut io = Io::fake(io::empty(), io::sink(), err.reopen().unwrap());
    let outcome = cutover::repeat(|| ready(responses.remove(0)), wait, &mut io).await;
    (outcome, std::fs::read_to_string(err.path()).unwrap())
}

#[tokio::test]
async fn a_cutover_is_repeated_until_evidence_a_lasting_error_or_the_end_of_the_wait() {
    let done = || Ok(CutoverResponse { evidence: Some(Evidence::default()), ..Default::default() });
    let (outcome, said) = attempts(vec![waiting(2), waiting(1), done()], None).await;
    assert_eq!((outcome.unwrap().evidence.is_some(), &*said), (true, "waiting for: lag 2\n"));
    let errors = vec![failed(ErrorCode::NetworkException), failed(ErrorCode::InvalidRequest), done()];
    assert_eq!(attempts(errors, None).await.0.unwrap_err().code(), Some(ErrorCode::InvalidRequest));
    assert_eq!(
        attempts(vec![waiting(2), done()], Some(Duration::ZERO)).await.0.unwrap().waiting_for,
        ["lag 2"]
    );
}

#[test]
fn an_unknown_end_of_the_source_is_not_added_up() {
    let topic = Topic {
        name: "t".into(),
        start_offsets: vec![10, 50],
        compared_offsets: vec![30, 0],
        end_offsets: vec![40, 60],
        source_end_offsets: vec![45, -1],
        ..Default::default()
    };
    let text = evidence::render(&Evidence { forced: true, topics: vec![topic], ..Default::default() });
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("records may be missing") && words.contains("t 2 unknown 100 20"), "{text}");
}

#[test]
fn text_from_the_source_cannot_begin_a_line_or_move_the_cursor() {
    let bad = || "x\nforged\u{1b}[2J".to_owned();
    let mirror = MirrorStatus {
        source_cluster_id: bad(),
        topics: vec![TopicStatus { name: bad(), stopped: bad(), ..Default::default() }],
        problems: vec![bad()],
        alarm: bad(),
        evidence: Some(Evidence { warnings: vec![bad()], ..Default::default() }),
        ..Default::default()
    };
    let findings = vec![Finding { message: bad(), ..Default::default() }];
    let check = CheckSourceResponse { source_cluster_id: bad(), topics: [(bad(), 1)].into(), findings };
    let text = status::render(&mirror) + &create::render(&check);
    assert_eq!(text.matches("forged").count(), 10, "{text}");
    assert!(!text.contains("\nforged") && !text.contains('\u{1b}'), "{text}");
}

#[test]
fn flags_that_would_be_ignored_are_refused() {
    for line in [
        "alter m",
        "alter m --acls --no-acls",
        "describe ''",
        "rollback m --force",
        "cutover m --force --quiet-for 1s",
        "cutover m --quiet-for 61",
    ] {
        assert!(
            crate::parse::<crate::tests::Cli>(shlex::split(&format!("semel mirror {line}")).unwrap())
                .is_err(),
            "{line}"
        );
    }
}
