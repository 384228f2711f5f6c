//! `semel dlq list` and `semel dlq show`.

use semel_client::{Cluster, DeadLetter};
use semel_model::{Offset, PartitionIndex, Timestamp, input::escaped};
use semel_troubleshoot::dlq::{Count, Found, Kind, Letters, Place, Progress, Span, Summary};
use serde_json::{Value, json};

use super::ListArgs;
use crate::{
    failure::Failure,
    json,
    output::{Io, Table, bytes_as_text, count, many},
    time,
};

pub(super) fn print_summary(summary: &Summary, io: &mut Io) -> Result<(), Failure> {
    let time = |kind: &Count| kind.last.map(time::format);
    if io.is_json {
        let row = |((topic, group, cause), kind): (&Kind, &Count)| {
            json!({
                "topic": topic, "group": group, "cause": cause, "letters": kind.letters,
                "put_back": kind.put_back, "last": time(kind), "example": kind.example.map(|one| one.to_string()),
            })
        };
        return io.json(&summary.iter().map(row).collect());
    }
    let mut table = Table::new(&["TOPIC", "GROUP", ">LETTERS", ">PUT BACK", "LAST", "EXAMPLE", "CAUSE"]);
    for ((topic, group, cause), kind) in summary.iter() {
        table.row([
            topic.clone(),
            group.clone().unwrap_or_else(|| "-".to_owned()),
            count(kind.letters),
            count(kind.put_back),
            time(kind).unwrap_or_else(|| "-".to_owned()),
            kind.example.map_or_else(String::new, |one| one.to_string()),
            line(cause),
        ]);
    }
    io.print(&table.render())
}

/// Text that keeps to its line, and to a line's length.
fn line(text: &str) -> String {
    const LETTERS: usize = 100;
    let mut line: String = text.chars().take(LETTERS).map(|c| if c.is_control() { ' ' } else { c }).collect();
    if text.chars().nth(LETTERS).is_some() {
        line.push('…');
    }
    line
}

pub(super) async fn run(cluster: &Cluster, args: &ListArgs, io: &mut Io) -> Result<(), Failure> {
    let ListArgs { topic, which, each } = args;
    let which = which.filter();
    let spans = Span::all(cluster, topic).await?;
    let progress = Progress::load(cluster, topic, &spans).await?;
    let (mut summary, mut rows, mut others, mut all) = (Summary::default(), Vec::new(), 0, 0);
    for span in spans {
        let mut letters = Letters::read(cluster, topic, span);
        while let Some(found) = letters.next().await? {
            if !which.has(found.place, &found.letter) {
                continue;
            }
            all += 1;
            let is_back = progress[&span.partition].has(found.place.offset);
            if !each {
                summary.add(&found, is_back);
            } else if io.is_json {
                // A line each: there may be many.
                io.print(&format!("{}\n", describe(&found, is_back)))?;
            } else {
                rows.push(row(&found, is_back));
            }
        }
        others += letters.others;
    }
    if !each {
        print_summary(&summary, io)?;
    } else if !io.is_json {
        let mut table = Table::new(&["LETTER", "FROM", "GROUP", "DIED", "STATE", "CAUSE"]);
        rows.into_iter().for_each(|row| table.row(row));
        io.print(&table.render())?;
    }
    if others > 0 {
        io.tell(&format!("not counted: {} without dead-letter headers\n", many(others, "record")));
    }
    if all == 0 && !io.is_json {
        io.tell(&format!("no dead-letter record in {topic} matches\n"));
    }
    Ok(())
}

fn origin(letter: &DeadLetter) -> String {
    let partition = letter.partition.map_or_else(String::new, |partition| format!("-{partition}"));
    let offset = letter.offset.map_or_else(String::new, |offset| format!(" at {offset}"));
    format!("{}{partition}{offset}", letter.topic)
}

const fn state(is_back: bool) -> &'static str {
    if is_back { "replayed" } else { "waiting" }
}

fn row(found: &Found, is_back: bool) -> [String; 6] {
    let letter = &found.letter;
    [
        found.place.to_string(),
        origin(letter),
        letter.group.clone().unwrap_or_else(|| "-".to_owned()),
        found.died.map_or_else(|| "-".to_owned(), time::format),
        state(is_back).to_owned(),
        line(&letter.cause),
    ]
}

fn describe(found: &Found, is_back: bool) -> Value {
    let Found { place, died, letter, .. } = found;
    let headers = letter.record.headers.iter().map(|header| {
        let key = String::from_utf8_lossy(&header.key);
        json!({"key": key, "value": json::value(header.value.as_deref())})
    });
    json!({
        "letter": place.to_string(),
        "died": died.map(time::format),
        "put_back": is_back,
        "topic": letter.topic,
        "partition": letter.partition.map(PartitionIndex::get),
        "offset": letter.offset.map(Offset::get),
        "group": letter.group,
        "attempts": letter.attempts,
        "uncertain": letter.is_uncertain,
        "cause": letter.cause,
        "error": letter.error,
        "timestamp": letter.record.timestamp.map(Timestamp::get),
        "key": json::value(letter.record.key.as_deref()),
        "value": json::value(letter.record.value.as_deref()),
        "headers": headers.collect::<Vec<_>>(),
    })
}

pub(super) async fn show(cluster: &Cluster, topic: &str, place: Place, io: &mut Io) -> Result<(), Failure> {
    let all = Span::all(cluster, topic).await?;
    let span = all.into_iter().find(|span| {
        let is_within = span.from.get() <= place.offset && place.offset < span.until.get();
        span.partition.get() == place.partition && is_within
    });
    let missing = || {
        Failure::advised(
            format!("there is no dead-letter record at {place} of {topic}"),
            format!("list them: semel dlq list {topic} --each"),
        )
    };
    let span = span.ok_or_else(missing)?;
    let progress = Progress::load(cluster, topic, &[span]).await?;
    let at = Offset(place.offset);
    let mut letters = Letters::read(cluster, topic, Span { from: at, until: at.next(), ..span });
    let found = letters.next().await?.filter(|found| found.place == place).ok_or_else(missing)?;
    let is_back = progress[&span.partition].has(place.offset);
    if io.is_json {
        return io.json(&describe(&found, is_back));
    }
    let letter = &found.letter;
    let when = |time: Option<Timestamp>| time.map_or_else(|| "-".to_owned(), time::format);
    let who = match &letter.group {
        Some(group) => format!("group {} could not handle it", escaped(group)),
        None if letter.is_uncertain => {
            "its producer stopped retrying; it may still have been delivered".to_owned()
        }
        None => "its producer could not deliver it".to_owned(),
    };
    let mut said = format!(
        "record   {place} of {topic}, {}\nfrom     {}, timestamp {}\nfailed   {}, after {}\nwhy      {who}\nerror    {}\nkey      {}\n",
        state(is_back),
        escaped(&origin(letter)),
        when(letter.record.timestamp),
        when(found.died),
        many(letter.attempts.into(), "attempt"),
        escaped(&letter.error),
        bytes_as_text(letter.record.key.as_deref()),
    );
    for header in &letter.record.headers {
        let key = String::from_utf8_lossy(&header.key);
        said.push_str(&format!("header   {}: {}\n", escaped(&key), bytes_as_text(header.value.as_deref())));
    }
    said.push_str(&format!("value    {}\n", bytes_as_text(letter.record.value.as_deref())));
    io.print(&said)
}
