//! Counts the entries of a request's lists as its bytes arrive: two bytes on the wire can take a hundred times that once decoded.

use std::{collections::BTreeMap, sync::LazyLock};

use prost::Message as _;
use prost_types::{
    FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

/// A name is often copied for each entry beside it, so each 16 bytes that it has beyond these count them once more.
const NAME_BYTES: usize = 256;
/// As prost's own limit.
const DEPTH_MAX: usize = 100;

/// A method of `proto/`.
pub(in crate::transport::grpc) struct Method {
    request: usize,
    pub(in crate::transport::grpc) streams_requests: bool,
    pub(in crate::transport::grpc) streams_responses: bool,
}

#[derive(Clone, Copy)]
struct Field {
    kind: Type,
    is_repeated: bool,
    /// Its place in [`Schema::messages`].
    message: Option<usize>,
}

struct Schema {
    methods: BTreeMap<String, Method>,
    messages: Vec<BTreeMap<u64, Field>>,
}

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(semel_proto::DESCRIPTORS).expect("the build has encoded them").file;
    let mut scopes: Vec<_> =
        files.iter().map(|file| (format!(".{}", file.package()), &file.message_type)).collect();
    let (mut places, mut described) = (BTreeMap::new(), Vec::new());
    while let Some((scope, messages)) = scopes.pop() {
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            places.insert(name.clone(), described.len());
            described.push(message);
            scopes.push((name, &message.nested_type));
        }
    }
    let messages = described.iter().map(|message| {
        let fields = message.field.iter().map(|field| {
            let (is_repeated, message) =
                (field.label() == Label::Repeated, places.get(field.type_name()).copied());
            (field.number().unsigned_abs().into(), Field { kind: field.r#type(), is_repeated, message })
        });
        fields.collect()
    });
    let mut methods = BTreeMap::new();
    for (file, service) in
        files.iter().flat_map(|file| file.service.iter().map(move |service| (file, service)))
    {
        methods.extend(service.method.iter().map(|method| {
            let (streams_requests, streams_responses) =
                (method.client_streaming(), method.server_streaming());
            let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
            (path, Method { request: places[method.input_type()], streams_requests, streams_responses })
        }));
    }
    Schema { methods, messages: messages.collect() }
});

impl Method {
    pub(in crate::transport::grpc) fn at(path: &str) -> Option<&'static Self> {
        SCHEMA.methods.get(path)
    }
}

/// The count of one message.
#[derive(Default)]
pub(super) struct Counter {
    /// The messages that have begun, outermost first.
    open: Vec<Open>,
    position: usize,
    next: Next,
    varint: (u64, u32),
    entries: usize,
    /// What long names add.
    surcharge: usize,
}

struct Open {
    message: usize,
    end: usize,
    entries_before: usize,
    longest_name: usize,
}

#[derive(Clone, Copy, Default)]
enum Next {
    #[default]
    Key,
    Number,
    Length(Option<Field>),
    /// So many bytes; whether they are packed numbers.
    Bytes(usize, bool),
}

impl Counter {
    pub(super) fn new(method: &Method, length: usize) -> Self {
        let outermost = Open { message: method.request, end: length, entries_before: 0, longest_name: 0 };
        Self { open: vec![outermost], ..Self::default() }
    }

    /// The count so far; `None` if it is no message of proto3.
    pub(super) fn feed(&mut self, mut bytes: &[u8]) -> Option<usize> {
        while let Some(&byte) = bytes.first() {
            let count = if let Next::Bytes(left, _) = self.next { left.min(bytes.len()) } else { 1 };
            let taken = bytes.split_off(..count)?;
            self.position += count;
            if let Next::Bytes(left, is_packed) = self.next {
                self.entries += if is_packed { taken.iter().filter(|byte| **byte < 0x80).count() } else { 0 };
                self.next = if left > count { Next::Bytes(left - count, is_packed) } else { Next::Key };
            } else {
                let (value, shift) = std::mem::take(&mut self.varint);
                let value = value | u64::from(byte & 0x7f).checked_shl(shift)?;
                if byte >= 0x80 {
                    self.varint = (value, shift + 7);
                } else {
                    self.next = self.after(value)?;
                }
            }
            while let Some(ended) = self.open.pop_if(|open| open.end <= self.position) {
                self.surcharge += (self.entries - ended.entries_before)
                    * (ended.longest_name.saturating_sub(NAME_BYTES) / 16);
            }
        }
        Some(self.entries + self.surcharge)
    }

    fn after(&mut self, varint: u64) -> Option<Next> {
        let open = self.open.last_mut()?;
        match self.next {
            Next::Key => {
                let field = SCHEMA.messages[open.message].get(&(varint >> 3)).copied();
                self.entries += usize::from(field.is_some_and(|field| field.is_repeated));
                match varint & 7 {
                    0 => Some(Next::Number),
                    1 => Some(Next::Bytes(8, false)),
                    2 => Some(Next::Length(field)),
                    5 => Some(Next::Bytes(4, false)),
                    _ => None,
                }
            }
            Next::Length(field) if varint > 0 => {
                let length =
                    usize::try_from(varint).ok().filter(|length| *length <= open.end - self.position)?;
                match field {
                    Some(Field { message: Some(message), .. }) => {
                        self.open.push(Open {
                            message,
                            end: self.position + length,
                            entries_before: self.entries,
                            longest_name: 0,
                        });
                        (self.open.len() <= DEPTH_MAX).then_some(Next::Key)
                    }
                    Some(Field { kind: Type::String, is_repeated: false, .. }) => {
                        open.longest_name = open.longest_name.max(length);
                        Some(Next::Bytes(length, false))
                    }
                    _ => Some(Next::Bytes(
                        length,
                        field.is_some_and(|field| !matches!(field.kind, Type::String | Type::Bytes)),
                    )),
                }
            }
            Next::Length(_) | Next::Number | Next::Bytes(..) => Some(Next::Key),
        }
    }
}

#[cfg(test)]
mod tests {
    use semel_proto::v1::{FetchOffsetsRequest, GroupPartitions};

    use super::*;

    #[test]
    fn nested_entries_count_and_a_long_name_counts_them_again() {
        let method = Method::at("/semel.v1.GroupService/FetchOffsets").unwrap();
        for (name_bytes, expected) in [(249, 2 * 302), (290, 2 * (302 + 2 * 301))] {
            let topic = GroupPartitions { topic: "t".repeat(name_bytes), partitions: (0..300).collect() };
            let bytes =
                FetchOffsetsRequest { partitions: vec![topic; 2], ..Default::default() }.encode_to_vec();
            for size in [1, 3, 100, bytes.len()] {
                let mut counter = Counter::new(method, bytes.len());
                assert_eq!(
                    bytes.chunks(size).map(|chunk| counter.feed(chunk).unwrap()).max(),
                    Some(expected)
                );
            }
        }
        for malformed in [&[0x0b][..], &[0x0a, 9, 0], &[0xff; 12]] {
            assert_eq!(Counter::new(method, malformed.len()).feed(malformed), None);
        }
    }
}
