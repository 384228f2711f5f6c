//! From JSON to a payload.

use std::{iter::repeat_n, str::FromStr};

use super::{
    HEX_KEY, Logical, Shape, from_hex,
    read::{deeper, two_readings},
};
use crate::{
    avro::{
        AvroSchema, bail, list,
        model::{Branch, ByName, Field, Kind, Type, TypeId},
        text::excerpt,
    },
    format::{Error, json::Json, limits::DECODED_BYTES_MAX},
};

// Trying the branches of nested unions, and filling in nested defaults, can both take exponential time.
// A step is one value, or one byte of a string, a number or an error.
const STEPS_BASE: usize = 2 << 20;
const STEPS_PER_BYTE: usize = 32;

pub(crate) fn write(schema: &AvroSchema, text: &str) -> Result<Vec<u8>, Error> {
    let json = Json::parse_unique(text.trim_start_matches('\u{feff}'))?;
    let mut writer = Writer::new(schema, Mode::Input, text.len());
    match &schema.types[schema.root] {
        // Confluent's serialisers write a top-level `bytes` without a length.
        root @ Type { kind: Kind::Bytes, .. } => {
            let mut bytes = bytes(root, root.logical, &json)?;
            if matches!(json, Json::Number(_)) && two_readings(root, &bytes).is_some() {
                // This keeps the number, and cannot be taken for a length.
                bytes.insert(0, sign_byte(&bytes));
            }
            Ok(bytes)
        }
        _ => writer.value(schema.root, &json, 0).map(|()| writer.payload),
    }
}

/// Of the types from `first` on.
pub(crate) fn check_defaults(schema: &AvroSchema, first: TypeId) -> Result<(), Error> {
    let mut writer = Writer::new(schema, Mode::CheckDefault, 0);
    for one in &schema.types[first..] {
        let Kind::Record { fields, .. } = &one.kind else { continue };
        for (name, field) in fields.iter() {
            let Some(default) = &field.default else { continue };
            writer.value(field.id, default, 0).map_err(|cause| {
                Error::new(format!("invalid default {} in {one}: {cause}", excerpt(default))).within(name)
            })?;
        }
    }
    Ok(())
}

/// Tells whether a reader can fill in a field, within one limit on work for all fields.
pub(crate) struct Defaults<'a>(Writer<'a>);

impl<'a> Defaults<'a> {
    pub(crate) fn new(schema: &'a AvroSchema) -> Self {
        Self(Writer::new(schema, Mode::Fill, 0))
    }

    pub(crate) fn check(&mut self, id: TypeId, default: &Json) -> Result<(), Error> {
        self.0.payload.clear();
        self.0.value(id, default, 0)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Input,
    /// A default has no logical types, and takes the first branch of a union that fits.
    Default,
    /// As in Java, any string is also valid for an enum, a fixed type or bytes.
    CheckDefault,
    /// What Java's reader can use for a missing field: it pads a fixed type, but needs a symbol of the enum.
    Fill,
}

struct Writer<'a> {
    types: &'a [Type],
    mode: Mode,
    payload: Vec<u8>,
    steps_left: usize,
}

impl<'a> Writer<'a> {
    fn new(schema: &'a AvroSchema, mode: Mode, input_bytes: usize) -> Self {
        Self {
            types: &schema.types,
            mode,
            payload: Vec::new(),
            steps_left: STEPS_BASE + STEPS_PER_BYTE * input_bytes,
        }
    }

    fn value(&mut self, id: TypeId, json: &Json, depth: usize) -> Result<(), Error> {
        self.spend(if let Json::String(text) | Json::Number(text) = json { 1 + text.len() } else { 1 })?;
        let of = &self.types[id];
        match (&of.kind, json) {
            (Kind::Union(branches), _) => return self.union(of, branches, json, depth),
            (Kind::Record { fields, .. }, Json::Object(members)) => {
                return self.record(of, fields, members, deeper(depth)?);
            }
            (Kind::Array(id), Json::Array(items)) => {
                self.block(items.len());
                for (index, item) in items.iter().enumerate() {
                    self.value(*id, item, deeper(depth)?)
                        .map_err(|error| error.within(format_args!("[{index}]")))?;
                }
            }
            (Kind::Map(id), Json::Object(members)) => {
                self.block(members.len());
                for (key, value) in members {
                    self.spend(key.len())?;
                    self.sized(key.as_bytes());
                    self.value(*id, value, deeper(depth)?)
                        .map_err(|error| error.within(format_args!("{key:.80}")))?;
                }
            }
            _ => return self.scalar(of, json),
        }
        self.long(0);
        Ok(())
    }

    fn scalar(&mut self, of: &Type, json: &Json) -> Result<(), Error> {
        let logical = of.logical.filter(|_| self.mode == Mode::Input);
        match (&of.kind, json) {
            (Kind::Null, Json::Null) => {}
            (Kind::Enum { .. } | Kind::Fixed(_) | Kind::Bytes, Json::String(_))
                if self.mode == Mode::CheckDefault => {}
            (Kind::Fixed(_) | Kind::Bytes, Json::String(_)) if self.mode == Mode::Fill => {}
            // A default of "0.00" is a common mistake: its four bytes are 8083333.60.
            (_, Json::String(text))
                if self.mode == Mode::Default
                    && matches!(of.logical, Some(Logical::Decimal(_) | Logical::Opaque))
                    && (text.is_empty() || text.parse::<f64>().is_ok_and(f64::is_finite)) =>
            {
                bail!("{} is text, which Avro would read as the bytes of a number", excerpt(json))
            }
            (Kind::Boolean, Json::Bool(value)) => self.payload.push((*value).into()),
            (Kind::Int, _) => self.long(integer::<i32>(of, logical, json, self.mode)?.into()),
            (Kind::Long, _) => self.long(integer(of, logical, json, self.mode)?),
            (Kind::Float, _) => self.payload.extend(float::<f32>(of, json, self.mode)?.to_le_bytes()),
            (Kind::Double, _) => self.payload.extend(float::<f64>(of, json, self.mode)?.to_le_bytes()),
            (Kind::String, Json::String(text)) => self.sized(text.as_bytes()),
            (Kind::Bytes, _) => {
                let bytes = bytes(of, logical, json)?;
                self.spend(bytes.len())?;
                self.sized(&bytes);
            }
            (Kind::Fixed(size), _) => {
                let bytes = bytes(of, logical, json)?;
                if matches!(json, Json::Number(_)) && bytes.len() <= *size {
                    self.spend(*size)?;
                    self.payload.extend(repeat_n(sign_byte(&bytes), size - bytes.len()));
                } else if bytes.len() != *size {
                    bail!("{of} needs {size} bytes, got {}", bytes.len());
                }
                self.payload.extend(bytes);
            }
            (Kind::Enum { symbols, .. }, Json::String(symbol)) => match symbols.position(symbol) {
                Some(index) => self.long(index as i64),
                None => bail!("unknown symbol '{symbol:.80}'; {of} has {}", list(symbols.names())),
            },
            _ => return Err(mismatch(of, json)),
        }
        Ok(())
    }

    fn record(
        &mut self,
        of: &Type,
        fields: &ByName<Field>,
        members: &[(String, Json)],
        depth: usize,
    ) -> Result<(), Error> {
        self.spend(fields.len() + members.len())?;
        let mut values = vec![None; fields.len()];
        for (key, value) in members {
            if let Some(index) = fields.position(key) {
                values[index] = Some(value);
            } else if self.mode == Mode::Input {
                let message = format!("unknown field; {of} has {}", list(fields.names()));
                return Err(Error::new(message).within(format_args!("{key:.80}")));
            }
        }
        for ((name, field), value) in fields.iter().zip(values) {
            let written = match value {
                Some(value) => self.value(field.id, value, depth),
                None => self.missing_field(field, depth),
            };
            written.map_err(|error| error.within(name))?;
        }
        Ok(())
    }

    fn missing_field(&mut self, field: &Field, depth: usize) -> Result<(), Error> {
        let Some(default) = &field.default else { bail!("the field is missing and has no default") };
        if self.mode != Mode::Input {
            return self.value(field.id, default, depth);
        }
        self.mode = Mode::Default;
        let written = self.value(field.id, default, depth);
        self.mode = Mode::Input;
        written.map_err(|cause| {
            Error::new(format!("the field is missing and its default cannot be used: {cause}"))
        })
    }

    fn union(
        &mut self,
        of: &Type,
        branches: &ByName<Branch>,
        json: &Json,
        depth: usize,
    ) -> Result<(), Error> {
        let is_input = self.mode == Mode::Input;
        let (mut named_error, mut only) = (None, None);
        if is_input
            && let Some([(name, value)]) = json.as_object()
            && let Some(index) = branches.position(name)
        {
            named_error = self.attempt(branches, index, value, depth)?;
            if named_error.is_none() {
                return Ok(());
            }
            // An invalid value for the named branch must not become a map with that name as its key.
            only = (name != "null").then_some(index);
        }
        let (mut chosen, mut errors) = (None, Vec::new());
        for index in self.candidates(branches, json)? {
            if only.is_some_and(|only| only != index) {
                continue;
            }
            let (name, branch) = &branches[index];
            // Records with the same fields can mean different things, and so can a number of days or of milliseconds.
            let must_be_unique = matches!(
                (json, self.types[branch.id].logical),
                (Json::Object(_), _) | (Json::Number(_), Some(Logical::Temporal(_)))
            );
            match self.attempt(branches, index, json, depth)? {
                Some(error) => errors.push((name, error)),
                // Java's reader tries those first, and fails there.
                None if self.mode == Mode::Fill
                    && branches[..index].iter().any(|(_, other)| self.is_enum_or_record(other.id)) =>
                {
                    bail!("put the branch {name} first in the union")
                }
                None if !is_input || !must_be_unique => return Ok(()),
                None => {
                    if let Some(first) = chosen.replace(name) {
                        bail!(
                            "the value fits both {first} and {name}; name the branch, as in {{\"{first}\": ...}}"
                        );
                    }
                }
            }
        }
        match (chosen, named_error, &errors[..]) {
            (Some(_), ..) => Ok(()),
            (_, Some(error), _) => Err(error),
            (.., []) => Err(mismatch(of, json)),
            (.., [(_, error)]) => Err(error.clone()),
            (.., [(name, _), ..]) => {
                bail!(
                    "the value fits no branch of the {of}; to see why, name the branch, as in {{\"{name}\": ...}}"
                )
            }
        }
    }

    fn is_enum_or_record(&self, id: TypeId) -> bool {
        matches!(self.types[id].kind, Kind::Enum { .. } | Kind::Record { .. })
    }

    /// The branches to try for a plain value, best first.
    fn candidates(&mut self, branches: &ByName<Branch>, json: &Json) -> Result<Vec<usize>, Error> {
        self.spend(1 + branches.len() / 16)?;
        let (shape, of) = (Shape::of_value(json), |index: &usize| &self.types[branches[*index].1.id]);
        let may_fit = |of: &Type| {
            let has_two_shapes = of.logical.is_some() || matches!(of.kind, Kind::Float | Kind::Double);
            Shape::of_type(of) == shape || (has_two_shapes && matches!(shape, Shape::Number | Shape::String))
        };
        let mut candidates: Vec<_> = (0..branches.len()).filter(|index| may_fit(of(index))).collect();
        if self.mode == Mode::Input {
            // The types that round come last, and text is bytes only if nothing else fits.
            let rank = |of: &Type| {
                let is_binary = of.logical.is_none() && matches!(of.kind, Kind::Bytes | Kind::Fixed(_));
                (
                    Shape::of_type(of) != shape,
                    is_binary,
                    matches!(of.kind, Kind::Int | Kind::Long) && json.number::<i128>().is_none(),
                    matches!(of.kind, Kind::Float),
                    matches!(of.kind, Kind::Double),
                )
            };
            candidates.sort_by_key(|index| rank(of(index)));
        }
        Ok(candidates)
    }

    /// Writes the value as one branch, or returns why it does not fit. It fails only at a limit.
    fn attempt(
        &mut self,
        branches: &ByName<Branch>,
        index: usize,
        json: &Json,
        depth: usize,
    ) -> Result<Option<Error>, Error> {
        let start = self.payload.len();
        self.long(index as i64);
        let Err(error) = self.value(branches[index].1.id, json, depth) else { return Ok(None) };
        self.spend(error.path.len() + error.message.len())?;
        self.payload.truncate(start);
        Ok(Some(error))
    }

    fn spend(&mut self, steps: usize) -> Result<(), Error> {
        self.steps_left = self.steps_left.saturating_sub(steps);
        if self.steps_left == 0 {
            bail!(
                "the value is too complex to encode; name the branches of its unions, and rely on fewer defaults"
            );
        }
        if self.payload.len() + steps > 2 * DECODED_BYTES_MAX {
            bail!("the encoded value has more than {} bytes", 2 * DECODED_BYTES_MAX);
        }
        Ok(())
    }

    fn block(&mut self, count: usize) {
        if count > 0 {
            self.long(count as i64);
        }
    }

    fn sized(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.payload.extend(bytes);
    }

    fn long(&mut self, value: i64) {
        let mut rest = ((value << 1) ^ (value >> 63)) as u64;
        while rest >= 0x80 {
            self.payload.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.payload.push(rest as u8);
    }
}

fn integer<T: TryFrom<i128>>(
    of: &Type,
    logical: Option<Logical>,
    json: &Json,
    mode: Mode,
) -> Result<T, Error> {
    let value = match (logical, json) {
        (Some(Logical::Temporal(temporal)), Json::String(text)) => temporal.parse(text)?,
        (_, Json::Number(text)) if mode == Mode::Input && text.contains('.') => {
            whole(text).ok_or_else(|| mismatch(of, json))?
        }
        _ => json.number().ok_or_else(|| mismatch(of, json))?,
    };
    T::try_from(value).map_err(|_| out_of_range(of, json))
}

/// An integer that was kept in floating point, such as `1.0`. From 2^53 on, it may have been rounded there.
fn whole(text: &str) -> Option<i128> {
    let digits = text.trim_end_matches('0').strip_suffix('.')?;
    digits.parse::<i128>().ok().filter(|value| value.unsigned_abs() < 1 << f64::MANTISSA_DIGITS)
}

fn float<T: FromStr + Into<f64> + Copy>(of: &Type, json: &Json, mode: Mode) -> Result<T, Error> {
    let value = match json {
        Json::Number(_) => json.number().filter(|value: &T| (*value).into().is_finite()),
        Json::String(text) if matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity") => text.parse().ok(),
        _ => return Err(mismatch(of, json)),
    };
    let value = value.ok_or_else(|| out_of_range(of, json))?;
    if mode == Mode::Input
        && let Json::Number(text) = json
        && crate::format::json::is_lost_by_rounding(text, value)
    {
        bail!("a {of} would round {text:.80} to {:.0}", value.into());
    }
    Ok(value)
}

fn bytes(of: &Type, logical: Option<Logical>, json: &Json) -> Result<Vec<u8>, Error> {
    let expected = |what: &str| Error::new(format!("expected {what}, got {}", excerpt(json)));
    match (logical, json) {
        (Some(Logical::Decimal(decimal)), Json::Number(number)) => decimal.parse(number),
        (Some(Logical::Decimal(_) | Logical::Opaque), Json::Object(members))
            if members.len() == 1 && members[0].0 == HEX_KEY =>
        {
            members[0].1.as_str().and_then(from_hex).ok_or_else(|| expected("pairs of hexadecimal digits"))
        }
        // Avro's JSON encoding has the bytes in a string, but then "N/A" would be an amount.
        (Some(Logical::Decimal(_)), _) => Err(expected("a decimal number without quotes")),
        (Some(Logical::Opaque), _) => Err(expected(&format!("bytes as {{\"{HEX_KEY}\": \"...\"}}"))),
        (Some(Logical::Uuid), Json::String(text)) => from_hex(&text.replace('-', ""))
            .filter(|bytes| bytes.len() == 16)
            .ok_or_else(|| expected("a UUID")),
        (_, Json::String(text)) => latin1(text),
        _ => Err(mismatch(of, json)),
    }
}

const fn sign_byte(number: &[u8]) -> u8 {
    if number[0] < 0x80 { 0 } else { 0xff }
}

fn latin1(text: &str) -> Result<Vec<u8>, Error> {
    let invalid = |c| {
        Error::new(format!("'{c}' is not a byte; write each byte as a character from \\u0000 to \\u00FF"))
    };
    text.chars().map(|c| u8::try_from(c).map_err(|_| invalid(c))).collect()
}

fn out_of_range(of: &Type, json: &Json) -> Error {
    Error::new(format!("{} is out of range for {of}", excerpt(json)))
}

fn mismatch(of: &Type, json: &Json) -> Error {
    let got = if let Json::Number(number) = json { number } else { json.kind() };
    Error::new(format!("expected {of}, got {got:.80}"))
}
