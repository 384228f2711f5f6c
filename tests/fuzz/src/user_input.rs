//! What people type and save: settings, files, and the formats of the CLI and the console.

#[allow(dead_code)]
#[path = "../../../crates/chassis/runtime/src/telemetry/endpoint.rs"]
mod endpoint;
#[allow(dead_code)]
#[path = "../../../crates/tools/console/src/records/field.rs"]
mod field;
#[allow(dead_code)]
#[path = "../../../crates/tools/cli/src/format.rs"]
mod format;
#[allow(dead_code)]
#[path = "../../../crates/broker/broker-mirror/src/kafka_client/credentials/jaas.rs"]
mod jaas;
#[allow(dead_code)]
#[path = "../../../crates/tools/console/src/records/json.rs"]
mod json;
#[allow(dead_code)]
#[path = "../../../crates/tools/cli/src/lines.rs"]
mod lines;
#[allow(dead_code)]
#[path = "../../../crates/tools/cli/src/input.rs"]
pub(crate) mod splitter;
#[allow(dead_code, unreachable_pub)]
#[path = "../../../crates/tools/cli/src/time.rs"]
pub(crate) mod time;
#[allow(dead_code)]
#[path = "../../../crates/chassis/runtime/src/telemetry/variables.rs"]
mod variables;

use std::{
    fmt::{Debug, Display},
    io::{Cursor, Read as _},
    time::Duration,
};

use semel_metadata::config::{self, Role, client_metrics, quota, validate};
use semel_model::{Timestamp, TopicId};
use semel_sasl::node::Secrets;

use self::{field::FieldFilter, format::Template, json::Decimal, lines::RecordReader, variables::Variables};
use crate::{
    Check,
    input::{Input, fields, text, texts},
    stand_ins::filter,
};

pub(crate) const CHECKS: &[Check] = &[
    quantity,
    address,
    text_file,
    properties,
    jaas_options,
    setting,
    setting_name,
    otel_variable,
    node_secrets,
    point_in_time,
    template,
    delimited_records,
    field_filter,
    json_scalars,
    collector_url,
];

fn quantity(data: &[u8]) -> Option<()> {
    let source = text(data)?;
    let size = round_trip(source, |text| semel_model::input::size(text).ok());
    let integer = round_trip(source, |text| semel_model::input::integer(text).ok());
    let duration = |text: &str| semel_model::input::duration(text, Duration::from_millis(1)).ok();
    // humantime takes larger counts of years than of seconds.
    let Some(read) = duration(source).filter(|read| read.as_secs() < 1 << 33) else {
        return size.or(integer);
    };
    assert_eq!(duration(&format!("{}s {}ns", read.as_secs(), read.subsec_nanos())), Some(read));
    Some(())
}

fn address(data: &[u8]) -> Option<()> {
    semel_model::input::list(text(data)?)
        .try_for_each(|entry| round_trip(entry, |text| semel_model::input::address(text, 9092).ok()))
}

fn text_file(data: &[u8]) -> Option<()> {
    let read = semel_model::input::decode(data).ok()?;
    assert!(!read.contains('\0'));
    assert!(!semel_model::input::escaped(&read).contains(char::is_control));
    assert!(!semel_model::input::password(&read).ends_with(['\r', '\n']));
    let marked = format!("\u{feff}{read}");
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(semel_model::input::decode(&utf16).ok(), semel_model::input::decode(marked.as_bytes()).ok());
    Some(())
}

fn properties(data: &[u8]) -> Option<()> {
    let parse = |bytes: &[u8]| -> Option<Vec<_>> {
        Some(
            semel_model::input::properties(bytes)
                .ok()?
                .into_iter()
                .map(|one| (one.name, one.value))
                .collect(),
        )
    };
    let escape =
        |text: &str| text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect::<Vec<_>>().concat();
    let read = parse(data)?;
    let lines: Vec<_> =
        read.iter().map(|(name, value)| format!("{}={}", escape(name), escape(value))).collect();
    assert_eq!(parse(lines.join("\n").as_bytes()).as_ref(), Some(&read));
    Some(())
}

fn jaas_options(data: &[u8]) -> Option<()> {
    let options = jaas::options(text(data)?)?;
    let quote = |text: &str| format!("'{}'", text.replace('\\', r"\\").replace('\'', r"\'"));
    let pairs: Vec<_> =
        options.iter().map(|(name, value)| format!("{}={}", quote(name), quote(value))).collect();
    assert_eq!(jaas::options(&format!("Module required {};", pairs.join(" "))), Some(options));
    Some(())
}

/// A name and a value. A name that no setting has picks one by its checksum, so that mutations reach every setting.
fn setting(data: &[u8]) -> Option<()> {
    let [name, value] = texts(data)?;
    let tables = [
        config::TOPIC_SETTINGS,
        config::group::GROUP_SETTINGS,
        client_metrics::SUBSCRIPTION_SETTINGS,
        config::BROKER_SETTINGS,
    ];
    let all: Vec<_> =
        tables.iter().enumerate().flat_map(|(at, table)| table.iter().map(move |one| (at, *one))).collect();
    let picked = &all[crc32c::crc32c(name.as_bytes()) as usize % all.len()];
    let (table, setting) = *all.iter().find(|(_, one)| one.def.name == name).unwrap_or(picked);
    let name = setting.def.name;
    let _ = (config::skipped::parse(value), quota::validate(quota::PRODUCER_BYTE_RATE, value));
    let canonical = |value: &str| match table {
        0 => validate::canonical_topic(name, value).ok(),
        1 => validate::canonical_group(name, value, None).ok(),
        2 => client_metrics::canonical(name, value).ok(),
        _ => {
            let _ = config::review(Role::Broker, &[(name.to_owned(), value.to_owned())].into());
            setting.canonical(value).ok()
        }
    };
    let stored = canonical(value)?;
    // `[a],` is a list whose entry has brackets. Typed again without the comma, they enclose the list.
    if !stored.starts_with('[') {
        assert_eq!(canonical(&stored), Some(stored));
    }
    Some(())
}

/// The name of something that has settings, or of a listener's own setting.
fn setting_name(data: &[u8]) -> Option<()> {
    let name = text(data)?;
    round_trip(name, quota::Entity::parse)
        .or_else(|| round_trip(name, quota::Address::parse))
        .or_else(|| round_trip(name, TopicId::parse))
        .or_else(|| {
            round_trip(name, |text| {
                Some(
                    semel_metadata::group_notes::GroupNote::parse("semel.deadletterqueue.owner", text)?
                        .to_string(),
                )
            })
        })
        .or_else(|| semel_metadata::listeners::Override::parse(name).map(drop))
}

fn otel_variable(data: &[u8]) -> Option<()> {
    let (name, value) = ("OTEL_X", text(data)?);
    let mut variables = Variables::new([(name.to_owned(), value.to_owned())]);
    let pairs = variables.pairs(name, "pairs", |key, _| Some(key.to_owned()))?;
    let entries = value.split(',').filter(|entry| !entry.trim().is_empty()).count();
    assert_eq!(
        pairs.len() + variables.into_warnings().len(),
        entries,
        "an entry was dropped without a warning"
    );
    Some(())
}

/// A header that claims to be a node's proof, and the file with the secrets.
fn node_secrets(data: &[u8]) -> Option<()> {
    let ([header, file], now) = (fields(data), Timestamp(1000));
    let secrets = Secrets::parse(file).ok()?;
    assert!(secrets.verify(
        semel_sasl::node::Purpose::Node,
        &secrets.prove(semel_sasl::node::Purpose::Node, now),
        now
    ));
    let _ = secrets.verify(semel_sasl::node::Purpose::Node, text(header)?, now);
    Some(())
}

fn point_in_time(data: &[u8]) -> Option<()> {
    let read = time::parse_time(text(data)?)?;
    // Outside the calendar's range, a time is printed as a count for people to read.
    if let Some(printed) = Some(time::format(read)).filter(|printed| printed.ends_with('Z')) {
        assert_eq!(time::parse_time(&printed), Some(read));
    }
    Some(())
}

fn template(data: &[u8]) -> Option<()> {
    let source = text(data)?;
    let print = |source: &str| {
        let mut printed = Vec::new();
        Template::parse(source).ok()?.write("t", 0, &semel_proto::v1::Record::default(), "", &mut printed);
        Some(printed)
    };
    assert_eq!(print(&source.replace('%', "%%")), format::unescape(source).ok());
    print(source).map(drop)
}

/// Where the first read ends (u8), then a delimiter and the input of `semel produce`.
fn delimited_records(data: &[u8]) -> Option<()> {
    let mut input = Input::new(data);
    let (first_read, [delimiter, bytes]) = (usize::from(input.u8()), fields(input.rest()));
    delimiter.first()?;
    let read = |first_read: usize| {
        let (head, tail) = bytes.split_at(first_read.min(bytes.len()));
        let source = Cursor::new(head.to_vec()).chain(Cursor::new(tail.to_vec()));
        let (mut reader, mut all) = (RecordReader::new(Box::new(source), delimiter, false).ok()?, Vec::new());
        while let Some((records, _)) = reader.next().ok()? {
            all.extend(records);
        }
        Some(all)
    };
    let records = read(0);
    assert_eq!(read(first_read), records, "the records depend on how a pipe delivers them");
    records.map(drop)
}

/// The console's filter, and a record's value.
fn field_filter(data: &[u8]) -> Option<()> {
    let [source, value] = texts(data)?;
    let filter = FieldFilter::parse(source).ok()?;
    let tags = ["string".to_owned()].into();
    filter.matches(value.as_bytes(), Some(&tags)).then_some(())
}

/// The content of a JSON string, and two numbers, as the console reads them.
fn json_scalars(data: &[u8]) -> Option<()> {
    let [string, left, right] = texts(data)?;
    let unescaped = json::unescape(string.as_bytes());
    if let Ok(expected) = serde_json::from_str::<String>(&format!("\"{string}\"")) {
        assert_eq!(&*unescaped, expected.as_bytes());
    }
    let order = Decimal::parse(left)?.compare(&Decimal::parse(right)?);
    let rounded = left.parse::<f64>().ok()?.partial_cmp(&right.parse().ok()?)?;
    assert!(rounded.is_eq() || rounded == order);
    Some(())
}

fn collector_url(data: &[u8]) -> Option<()> {
    let endpoint = endpoint::Endpoint::parse(text(data)?, false).ok()?;
    assert!(!endpoint.origin().contains('@'), "credentials would reach the log");
    Some(())
}

fn round_trip<T: Debug + Display + PartialEq>(text: &str, parse: impl Fn(&str) -> Option<T>) -> Option<()> {
    let read = parse(text)?;
    assert_eq!(parse(&read.to_string()), Some(read));
    Some(())
}
