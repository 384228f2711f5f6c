//! Records as a file: lines of JSON as `semel consume --json` prints them, with each record's state; or CSV for a spreadsheet.

use std::{borrow::Cow, time::Duration};

use axum::{
    http::header,
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use semel_runtime::{
    budget::{Permit, Share},
    off_worker_if,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};

use super::{
    filter::FilterParams,
    position::Selection,
    record::{Data, LogRecord, Shown},
    search::{Limit, Search},
    stream::{self, Format, Output},
};
use crate::{
    error::{Failure, Result},
    extract::{Job, Params},
    memory::{self, ENCODING_BYTES},
    schemas::decode::{Decoded, Schemas},
};

const RECORDS_DEFAULT: usize = 10_000;
const RECORDS_MAX: usize = 100_000;
/// Of a key, a value and a record's headers. An export fails rather than shorten one.
const PART_BYTES_MAX: usize = 32 << 20;
const TIME_MAX: Duration = Duration::from_secs(5 * 60);
/// With a byte order mark, without which spreadsheets guess the encoding.
const CSV_HEAD: &str =
    "\u{feff}partition,offset,time,state,marker,producer_id,key,key_encoding,value,value_encoding,headers";
const CSV_DECODED_HEAD: &str =
    ",key_schema_id,key_decoded,key_decode_error,value_schema_id,value_decoded,value_decode_error";

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum FileFormat {
    Jsonl,
    Csv,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Export {
    format: FileFormat,
    /// Whether decoded keys and values are added. By default, CSV has their columns if its first records name a schema.
    decoded: Option<bool>,
}

/// The decoded parts are raw JSON, because a [`Value`] would round decimals.
#[derive(Serialize)]
struct JsonLine<'a> {
    #[serde(flatten)]
    fields: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_decoded: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_decoded: Option<&'a RawValue>,
}

pub(crate) async fn start(
    Job(session, permit): Job,
    schemas: Schemas,
    Params(selection): Params<Selection>,
    Params(filter): Params<FilterParams>,
    Params(Limit { limit }): Params<Limit>,
    Params(Export { format, decoded }): Params<Export>,
) -> Result<Response> {
    let limit = limit.unwrap_or(RECORDS_DEFAULT);
    if !(1..=RECORDS_MAX).contains(&limit) {
        return Err(Failure::bad_request(format!(
            "the export limit must be 1 to {RECORDS_MAX} records; `semel consume` has no limit"
        )));
    }
    // A backward scan buffers matches, and these records are not shortened.
    let mut search = Search::begin(&session, schemas, &selection, &filter, PART_BYTES_MAX).await?.forward();
    // Before the response begins, so that the lack of a right is an error and not a broken file.
    let mut next = step(&mut search, limit, &memory::of(&session)).await?;
    let (content_type, extension) = match format {
        FileFormat::Jsonl => ("application/x-ndjson", "jsonl"),
        FileFormat::Csv => ("text/csv; charset=utf-8", "csv"),
    };
    let topic = selection.topic;
    let name = topic.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"-_.".contains(letter), "_");
    let write = |mut output: Output| async move {
        while next.take_if(|(records, _)| records.is_empty()).is_some() {
            next = step(&mut search, limit, &output.memory).await?;
        }
        let names_schema = next
            .iter()
            .flat_map(|(records, _)| records)
            .flat_map(decoded_parts)
            .any(|(_, part)| part.is_some());
        let decoded = decoded.unwrap_or(names_schema || matches!(format, FileFormat::Jsonl));
        if let FileFormat::Csv = format {
            output
                .buffer
                .extend([CSV_HEAD, if decoded { CSV_DECODED_HEAD } else { "" }, "\r\n"].concat().as_bytes());
        }
        while let Some((records, room)) = next {
            if let Some(record) = records.iter().find(|record| record.truncated) {
                return Err(Failure::bad_request(format!(
                    "the record at offset {} is too large to export",
                    record.offset
                )));
            }
            off_worker_if(true, || {
                for record in records {
                    match format {
                        FileFormat::Jsonl => output.line(&json_line(&topic, &record, decoded)),
                        FileFormat::Csv => output.buffer.extend(csv_line(&record, decoded).as_bytes()),
                    }
                }
            });
            output.flush_from(Some(room)).await;
            next = step(&mut search, limit, &output.memory).await?;
        }
        output.flush().await;
        Ok(())
    };
    let response = stream::respond(&session, permit, Format::Download(content_type), TIME_MAX, write)?;
    Ok(([(header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}.{extension}\""))], response)
        .into_response())
}

/// The next records, and their room, which is taken before they are decoded.
///
/// A file cannot say that matches are missing, so the export fails if the filter lacks the registry.
async fn step(search: &mut Search, limit: usize, memory: &Share) -> Result<Option<(Vec<LogRecord>, Permit)>> {
    let room = memory.acquire(ENCODING_BYTES).await;
    let records = search.step(limit).await?;
    match search.selector.undecoded.access_error.get() {
        Some(error) => Err(Failure::unavailable(format!("cannot apply the filter: {error}"))),
        None => Ok(records.map(|records| (records, room))),
    }
}

fn decoded_parts(record: &LogRecord) -> [(&'static str, Option<&Decoded>); 2] {
    [("key", &record.key), ("value", &record.value)]
        .map(|(name, data)| (name, data.as_ref().and_then(|data| data.schema.as_deref())))
}

fn json_line<'a>(topic: &str, record: &'a LogRecord, with_decoded: bool) -> JsonLine<'a> {
    let mut fields = json!({
        "topic": topic, "partition": record.partition, "offset": record.offset, "timestamp": record.timestamp,
        "state": record.state, "marker": record.marker, "producer_id": record.producer_id,
        "key": json_data(record.key.as_ref()), "value": json_data(record.value.as_ref()), "headers": json_headers(record),
    });
    let [key_decoded, value_decoded] = decoded_parts(record).map(|(name, part)| {
        let part = part.filter(|_| with_decoded)?;
        fields[format!("{name}_schema_id")] =
            part.id.parse::<i32>().map_or_else(|_| json!(part.id), Value::from);
        if let Some(error) = &part.error {
            fields[format!("{name}_decode_error")] = json!(error);
        }
        serde_json::from_str(part.json.as_ref()?).ok()
    });
    JsonLine { fields, key_decoded, value_decoded }
}

fn json_headers(record: &LogRecord) -> Value {
    record
        .headers
        .iter()
        .map(|header| json!({"key": header.key, "value": json_data(header.value.as_ref())}))
        .collect()
}

fn json_data(data: Option<&Data>) -> Value {
    match data.map(Data::shown) {
        None => Value::Null,
        Some(Shown::Text(text)) => json!(text),
        Some(Shown::Binary(bytes)) => json!({"base64": BASE64.encode(bytes)}),
    }
}

fn csv_line(record: &LogRecord, with_decoded: bool) -> String {
    let time = jiff::Timestamp::from_millisecond(record.timestamp)
        .map(|time| format!("{time:.3}"))
        .unwrap_or_default();
    let data = |data: Option<&Data>| match data.map(Data::shown) {
        None => ",null".to_owned(),
        // Framed bytes are often valid UTF-8, but spreadsheets drop their zeros.
        Some(Shown::Text(text)) if with_decoded && data.is_some_and(|data| data.schema.is_some()) => {
            format!("{},base64", csv_cell(&BASE64.encode(text)))
        }
        Some(Shown::Text(text)) => format!("{},text", csv_cell(text)),
        Some(Shown::Binary(bytes)) => format!("{},base64", csv_cell(&BASE64.encode(bytes))),
    };
    let mut line = format!(
        "{},{},{},{},{},{},{},{},{}",
        record.partition,
        record.offset,
        csv_cell(&time),
        json!(record.state).as_str().unwrap_or_default(),
        record.marker.unwrap_or_default(),
        record.producer_id.as_deref().unwrap_or_default(),
        data(record.key.as_ref()),
        data(record.value.as_ref()),
        csv_cell(&json_headers(record).to_string()),
    );
    for (_, part) in decoded_parts(record).into_iter().filter(|_| with_decoded) {
        for cell in
            part.map_or([None; 3], |part| [Some(&*part.id), part.json.as_deref(), part.error.as_deref()])
        {
            line.push(',');
            line.push_str(&csv_cell(cell.unwrap_or_default()));
        }
    }
    line + "\r\n"
}

/// Quoted, and with `'` wherever a spreadsheet could take the rest for a formula: at the start, and after what separates cells or
/// rows in one that is set to another separator.
fn csv_cell(text: &str) -> Cow<'_, str> {
    if text.is_empty() {
        return text.into();
    }
    let (mut cell, mut is_at_start) = (String::from('"'), true);
    for letter in text.chars() {
        if is_at_start && matches!(letter, '=' | '+' | '-' | '@' | '＝' | '＋' | '－' | '＠') {
            cell.push('\'');
        }
        is_at_start = matches!(letter, ';' | '\t' | '\r' | '\n')
            || is_at_start && (letter.is_whitespace() || letter.is_control() || letter == '"');
        cell.extend(std::iter::repeat_n(letter, if letter == '"' { 2 } else { 1 }));
    }
    cell.push('"');
    cell.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cell_is_a_formula_or_ends_early() {
        for (text, cell) in [
            ("a-b=c", r#""a-b=c""#),
            ("=1+1", r#""'=1+1""#),
            (" \t@SUM(A1)", "\" \t'@SUM(A1)\""),
            ("a;=1", r#""a;'=1""#),
            ("a\n-1", "\"a\n'-1\""),
            ("a\",=1", r#""a"",=1""#),
        ] {
            assert_eq!(csv_cell(text), cell);
        }
    }
}
