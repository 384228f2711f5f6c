//! Validates a payload, and optionally writes its JSON. Validation of a valid payload does not allocate.

use std::fmt::{Debug, Display, Write};

use super::{HEX_KEY, Logical, Shape, to_hex};
use crate::{
    avro::{
        AvroSchema, bail,
        model::{Branch, ByName, Kind, Type, TypeId},
    },
    format::{
        Error,
        json::Quoted,
        limits::{DECODED_BYTES_MAX, DEPTH_MAX},
    },
};

// Nulls and records take no bytes, so the size of a payload alone does not bound the work.
const VALUES_BASE: usize = 4096;
const VALUES_PER_BYTE: usize = 32;
const EMPTY_ITEMS_MAX: u64 = 1 << 20;

/// The text is empty unless `JSON` is set.
pub(crate) fn read<const JSON: bool>(schema: &AvroSchema, payload: &[u8]) -> Result<String, Error> {
    let mut reader = Reader::<JSON> {
        types: &schema.types,
        input: Input(payload),
        json: String::new(),
        values_left: VALUES_BASE + VALUES_PER_BYTE * payload.len(),
        empty_items: 0,
    };
    match &schema.types[schema.root] {
        // Confluent's serialisers write a top-level `bytes` without a length.
        root @ Type { kind: Kind::Bytes, .. } => {
            if JSON && let Some([bare, prefixed]) = two_readings(root, payload) {
                bail!(
                    "the decimal is ambiguous: it is {bare} without a length prefix, and {prefixed} with one"
                );
            }
            reader.bytes(root, payload.len())?;
        }
        _ => reader.value(schema.root, 0)?,
    }
    if !reader.input.0.is_empty() {
        bail!(
            "the value ends after {} of the payload's {} bytes",
            payload.len() - reader.input.0.len(),
            payload.len()
        );
    }
    reader.check_size(0)?;
    Ok(reader.json)
}

/// Both numbers, if a top-level decimal could also come from a plain Avro library, which does write a length.
pub(super) fn two_readings(root: &Type, payload: &[u8]) -> Option<[String; 2]> {
    let Some(Logical::Decimal(decimal)) = root.logical else { return None };
    let mut input = Input(payload);
    input.length().ok().filter(|length| *length == input.0.len())?;
    Some([decimal.format(payload)?, decimal.format(input.0)?])
}

struct Reader<'a, const JSON: bool> {
    types: &'a [Type],
    input: Input<'a>,
    json: String,
    values_left: usize,
    empty_items: u64,
}

impl<const JSON: bool> Reader<'_, JSON> {
    /// `depth` counts the JSON arrays and objects around the value.
    fn value(&mut self, id: TypeId, depth: usize) -> Result<(), Error> {
        if self.values_left == 0 {
            bail!("the payload has more than {VALUES_PER_BYTE} values for each of its bytes");
        }
        self.values_left -= 1;
        let of = &self.types[id];
        match &of.kind {
            Kind::Null => self.emit("null"),
            Kind::Boolean => match self.input.array()? {
                [byte @ (0 | 1)] => self.emit(byte == 1),
                [byte] => bail!("a boolean must be 0 or 1, not {byte}"),
            },
            Kind::Int => self.input.int().map(|value| self.integer(of, value.into()))?,
            Kind::Long => self.input.long().map(|value| self.integer(of, value))?,
            Kind::Float => self.input.array().map(|bytes| self.float(f32::from_le_bytes(bytes)))?,
            Kind::Double => self.input.array().map(|bytes| self.float(f64::from_le_bytes(bytes)))?,
            Kind::Bytes => self.input.length().and_then(|length| self.bytes(of, length))?,
            Kind::Fixed(size) => self.bytes(of, *size)?,
            Kind::String => self.input.string().map(|text| self.emit(Quoted(text)))?,
            Kind::Enum { symbols, .. } => {
                self.input.choice(symbols, of).map(|(name, ())| self.emit(Quoted(name)))?
            }
            Kind::Array(items) => self.collection(*items, false, deeper(depth)?)?,
            Kind::Map(values) => self.collection(*values, true, deeper(depth)?)?,
            Kind::Union(branches) => self.union(of, branches, depth)?,
            Kind::Record { fields, .. } => {
                let depth = deeper(depth)?;
                self.emit('{');
                for (name, field) in fields.iter() {
                    self.emit(format_args!("{}:", Quoted(name)));
                    self.value(field.id, depth).map_err(|error| error.within(name))?;
                    self.emit(',');
                }
                self.close('}');
            }
        }
        self.check_size(0)
    }

    fn collection(&mut self, id: TypeId, is_map: bool, depth: usize) -> Result<(), Error> {
        self.emit(if is_map { '{' } else { '[' });
        let mut first = 0;
        while let (count @ 1.., size) = self.input.block()? {
            let (before, start) = (self.input.0.len(), self.json.len());
            for index in first..first + count {
                if is_map {
                    let key = self.input.string()?;
                    self.emit(format_args!("{}:", Quoted(key)));
                    self.value(id, depth).map_err(|error| error.within(format_args!("{key:.80}")))?;
                } else {
                    self.value(id, depth).map_err(|error| error.within(format_args!("[{index}]")))?;
                }
                self.emit(',');
                if self.input.0.len() == before {
                    self.repeat_empty_item(start, count)?;
                    break;
                }
            }
            let actual = before - self.input.0.len();
            if let Some(size) = size.filter(|size| *size != actual) {
                bail!("a block declares {size} bytes, but its items have {actual}");
            }
            first += count;
        }
        self.close(if is_map { '}' } else { ']' });
        Ok(())
    }

    /// A type that takes no bytes has only one value, so the rest of the block equals the item at `start`.
    fn repeat_empty_item(&mut self, start: usize, count: u64) -> Result<(), Error> {
        self.empty_items += count;
        if self.empty_items > EMPTY_ITEMS_MAX {
            bail!("the payload has more than {EMPTY_ITEMS_MAX} array items that take no bytes");
        }
        if JSON {
            let (item, more) = (&self.json[start..], count as usize - 1);
            self.check_size(item.len().saturating_mul(more))?;
            let rest = item.repeat(more);
            self.json += &rest;
        }
        Ok(())
    }

    /// Names the branch, as in `{"int":1}`, wherever the plain value could be encoded as another branch.
    fn union(&mut self, of: &Type, branches: &ByName<Branch>, depth: usize) -> Result<(), Error> {
        let (name, branch) = self.input.choice(branches, of)?;
        let looks_named = self.only_key(branch.id).is_some_and(|key| branches.position(key).is_some());
        let plain = branch.unique_shape.filter(|_| !looks_named);
        let start = self.json.len();
        self.value(branch.id, if plain.is_some() { depth } else { deeper(depth)? })?;
        let is_unusual = |shape| {
            let json = &self.json[start..];
            (shape == Shape::String) != json.starts_with('"')
                || (shape == Shape::Object) != json.starts_with('{')
        };
        if JSON && plain.is_none_or(is_unusual) {
            deeper(depth)?;
            self.json.insert_str(start, &format!("{{{}:", Quoted(name)));
            self.emit('}');
        }
        Ok(())
    }

    /// The key of the next value, if that may be an object with one member.
    fn only_key(&self, id: TypeId) -> Option<&str> {
        let mut ahead = self.input;
        match &self.types[id].kind {
            Kind::Record { fields, .. } if fields.len() == 1 => fields.names().next(),
            Kind::Map(_) if ahead.block().ok()?.0 == 1 => ahead.string().ok(),
            _ => None,
        }
    }

    fn integer(&mut self, of: &Type, value: i64) {
        if JSON
            && let Some(Logical::Temporal(temporal)) = of.logical
            && let Some(text) = temporal.format(value)
        {
            self.emit(Quoted(&text));
        } else {
            self.emit(value);
        }
    }

    fn float(&mut self, value: impl Into<f64> + Copy + Debug) {
        match value.into() {
            f64::INFINITY => self.emit("\"Infinity\""),
            f64::NEG_INFINITY => self.emit("\"-Infinity\""),
            wide if wide.is_nan() => self.emit("\"NaN\""),
            _ => self.emit(format_args!("{value:?}")),
        }
    }

    fn bytes(&mut self, of: &Type, length: usize) -> Result<(), Error> {
        let bytes = self.input.take(length)?;
        self.check_size(length)?;
        let hex = || format!("{{\"{HEX_KEY}\":\"{}\"}}", to_hex(bytes));
        match of.logical {
            _ if !JSON => {}
            Some(Logical::Decimal(decimal)) => self.emit(decimal.format(bytes).unwrap_or_else(hex)),
            Some(Logical::Opaque) => self.emit(hex()),
            Some(Logical::Uuid) => {
                self.emit(Quoted(
                    &[0..4, 4..6, 6..8, 8..10, 10..16].map(|part| to_hex(&bytes[part])).join("-"),
                ));
            }
            _ => {
                self.emit('"');
                for &byte in bytes {
                    match byte {
                        b'"' | b'\\' => self.json.extend(['\\', byte.into()]),
                        b' '..=b'~' => self.json.push(byte.into()),
                        _ => self.emit(format_args!("\\u{byte:04X}")),
                    }
                }
                self.emit('"');
            }
        }
        Ok(())
    }

    fn emit(&mut self, text: impl Display) {
        if JSON {
            // Writing to a string cannot fail.
            let _ = write!(self.json, "{text}");
        }
    }

    fn close(&mut self, bracket: char) {
        if JSON && self.json.ends_with(',') {
            self.json.pop();
        }
        self.emit(bracket);
    }

    fn check_size(&self, more: usize) -> Result<(), Error> {
        if JSON && self.json.len().saturating_add(more) > DECODED_BYTES_MAX {
            bail!("the decoded value has more than {DECODED_BYTES_MAX} bytes");
        }
        Ok(())
    }
}

pub(super) fn deeper(depth: usize) -> Result<usize, Error> {
    if depth >= DEPTH_MAX {
        bail!("the value is nested more than {DEPTH_MAX} levels deep");
    }
    Ok(depth + 1)
}

/// The unread part of a payload.
#[derive(Clone, Copy)]
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], Error> {
        self.0.split_off(..length).ok_or_else(|| Error::new("the payload ends before the value is complete"))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut bytes = [0; N];
        bytes.copy_from_slice(self.take(N)?);
        Ok(bytes)
    }

    fn zigzag(&mut self, bits: u32) -> Result<i64, Error> {
        let (mut value, mut shift) = (0_u64, 0);
        loop {
            let [byte] = self.array()?;
            if bits - shift < 7 && byte >> (bits - shift) != 0 {
                bail!("an integer has more than {bits} bits");
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
            shift += 7;
        }
    }

    fn int(&mut self) -> Result<i32, Error> {
        self.zigzag(32).map(|value| value as i32)
    }

    fn long(&mut self) -> Result<i64, Error> {
        self.zigzag(64)
    }

    fn length(&mut self) -> Result<usize, Error> {
        let length = self.long()?;
        length.try_into().map_err(|_| Error::new(format!("invalid length {length}")))
    }

    fn string(&mut self) -> Result<&'a str, Error> {
        let length = self.length()?;
        str::from_utf8(self.take(length)?).map_err(|_| Error::new("the string is not valid UTF-8"))
    }

    fn choice<'t, T>(&mut self, choices: &'t [T], of: &Type) -> Result<&'t T, Error> {
        let index = self.int()?;
        let chosen = usize::try_from(index).ok().and_then(|index| choices.get(index));
        chosen.ok_or_else(|| Error::new(format!("index {index} is out of range for {of}")))
    }

    /// The number of items in the next block, and its size if the writer gave one.
    fn block(&mut self) -> Result<(u64, Option<usize>), Error> {
        let count = self.long()?;
        Ok((count.unsigned_abs(), if count < 0 { Some(self.length()?) } else { None }))
    }
}
