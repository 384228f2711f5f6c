//! Requests as bytes, which are measured before they are decoded: two bytes on the wire can take a hundred times that in memory.

use std::marker::PhantomData;

use bytes::{Buf as _, Bytes};
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, WireType, decode_key, skip_field},
};
use semel_proto::{
    jobs_v1,
    v1::{self, Error},
};
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use crate::error::invalid;

/// A repeated field's elements, with the most that one request may have.
#[derive(Clone, Copy)]
pub(crate) enum Element {
    /// The results of so many always fit the 4 MiB that gRPC clients take by default.
    Record,
    Header,
    Position,
    Topic,
    Answer,
    Name,
}

impl Element {
    const fn bound(self) -> (usize, &'static str) {
        match self {
            Self::Record => (10_000, "records"),
            Self::Header => (200_000, "headers"),
            Self::Position => (100_000, "positions"),
            Self::Topic => (10_000, "topics"),
            Self::Answer => (100_000, "acks, nacks and extensions"),
            Self::Name => (10_000, "names or ids"),
        }
    }
}

/// A field that is repeated, or has such fields within.
pub(crate) struct Field {
    number: u32,
    element: Option<Element>,
    within: &'static [Self],
}

const fn repeated(number: u32, element: Element, within: &'static [Field]) -> Field {
    Field { number, element: Some(element), within }
}

const RECORD: &[Field] = &[repeated(4, Element::Header, &[])];
const SUBSCRIPTION: &[Field] = &[repeated(2, Element::Topic, &[])];
const ACK: &[Field] = &[repeated(1, Element::Position, &[]), repeated(2, Element::Record, RECORD)];

/// A request of the service.
pub(crate) trait Measured: Message + Default {
    const FIELDS: &'static [Field];
}

impl Measured for v1::PublishRequest {
    const FIELDS: &'static [Field] = &[repeated(1, Element::Record, RECORD)];
}

impl Measured for v1::SubscribeRequest {
    const FIELDS: &'static [Field] = &[
        Field { number: 1, element: None, within: SUBSCRIPTION },
        Field { number: 2, element: None, within: ACK },
    ];
}

macro_rules! measured {
    ($($request:ident: $fields:expr;)*) => {
        $(impl Measured for jobs_v1::$request {
            const FIELDS: &'static [Field] = $fields;
        })*
    };
}

measured! {
    ReceiveRequest: &[];
    SettleRequest: &[
        repeated(2, Element::Answer, &[repeated(2, Element::Record, RECORD)]),
        repeated(3, Element::Answer, &[]),
        repeated(4, Element::Answer, &[]),
        repeated(5, Element::Answer, &[]),
    ];
    PutQueueRequest: &[Field { number: 2, element: None, within: &[repeated(1, Element::Topic, &[])] }];
    DescribeQueuesRequest: &[repeated(1, Element::Name, &[])];
    DeleteQueueRequest: &[];
    ListJobsRequest: &[];
    RedriveRequest: &[repeated(2, Element::Name, &[])];
    DiscardRequest: &[repeated(2, Element::Name, &[])];
}

/// The memory that a request's records and headers take once it is decoded, besides their bytes.
///
/// Errors: INVALID_REQUEST, if it is malformed or has too many of some [`Element`].
pub(crate) fn measure<M: Measured>(message: &[u8]) -> Result<u32, Error> {
    let mut counts = [0; 6];
    count(message, M::FIELDS, &mut counts)?;
    let bytes = counts[Element::Record as usize] * size_of::<v1::PublishRecord>()
        + counts[Element::Header as usize] * size_of::<v1::Header>();
    Ok(bytes as u32)
}

fn count(mut message: &[u8], fields: &[Field], counts: &mut [usize; 6]) -> Result<(), Error> {
    while !message.is_empty() {
        let Some((number, content)) = next_field(&mut message).map_err(malformed)? else { continue };
        let Some(field) = fields.iter().find(|field| field.number == number) else { continue };
        if let Some(element) = field.element {
            let (max, name) = element.bound();
            counts[element as usize] += 1;
            if counts[element as usize] > max {
                return Err(invalid(format!("a request may have at most {max} {name}")));
            }
        }
        if !field.within.is_empty() {
            count(content, field.within, counts)?;
        }
    }
    Ok(())
}

/// Passes over a field; its number and content if it has a length.
fn next_field<'a>(message: &mut &'a [u8]) -> Result<Option<(u32, &'a [u8])>, DecodeError> {
    let (number, wire_type) = decode_key(message)?;
    let mut content = *message;
    skip_field(wire_type, number, message, DecodeContext::default())?;
    if wire_type != WireType::LengthDelimited {
        return Ok(None);
    }
    let length = prost::decode_length_delimiter(&mut content)?;
    Ok(Some((number, &content[..length])))
}

pub(crate) fn malformed(error: DecodeError) -> Error {
    invalid(error.to_string())
}

/// Encodes responses of type `R`, and leaves requests as they came.
pub(crate) struct Undecoded<R>(PhantomData<R>);

impl<R> Default for Undecoded<R> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<R: Message + 'static> Codec for Undecoded<R> {
    type Encode = R;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<R: Message> Encoder for Undecoded<R> {
    type Item = R;
    type Error = Status;

    fn encode(&mut self, response: R, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        // `encode` would measure it too, and then let the buffer grow by doubling.
        into.reserve(response.encoded_len());
        response.encode_raw(into);
        Ok(())
    }
}

impl<R> Decoder for Undecoded<R> {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

#[cfg(test)]
mod tests {
    use v1::subscribe_request::Kind;

    use super::*;

    fn records(count: usize, headers: usize) -> Vec<v1::PublishRecord> {
        vec![v1::PublishRecord { headers: vec![v1::Header::default(); headers], ..Default::default() }; count]
    }

    fn of_stream(kind: Kind, times: usize) -> Result<u32, String> {
        // Messages that are joined are merged into one.
        let bytes = v1::SubscribeRequest { kind: Some(kind) }.encode_to_vec().repeat(times);
        measure::<v1::SubscribeRequest>(&bytes).map_err(|error| error.message)
    }

    #[test]
    fn every_repeated_field_is_counted() {
        let publish = |records| {
            let bytes = v1::PublishRequest { records, atomic: true }.encode_to_vec();
            measure::<v1::PublishRequest>(&bytes).map_err(|error| error.message)
        };
        let ack = |positions, outputs| {
            Kind::Ack(v1::Ack { positions: vec![Default::default(); positions], outputs })
        };
        let topics =
            Kind::Subscription(v1::Subscription { topics: vec![String::new()], ..Default::default() });
        assert!(publish(records(10_000, 20)).unwrap() < 16 << 20);
        assert_eq!(of_stream(ack(100_000, vec![]), 1), Ok(0));
        for (refused, what) in [
            (publish(records(10_001, 0)), "10000 records"),
            (publish(records(3, 70_000)), "200000 headers"),
            (of_stream(ack(1, records(5001, 0)), 2), "10000 records"),
            (of_stream(ack(1, records(1, 200_001)), 1), "200000 headers"),
            (of_stream(ack(100_001, vec![]), 1), "100000 positions"),
            (of_stream(topics, 10_001), "10000 topics"),
        ] {
            assert!(refused.unwrap_err().contains(what), "{what}");
        }
    }

    #[test]
    fn a_field_that_is_longer_than_its_message_is_refused() {
        for bytes in [&[0x0a, 5, 0][..], &[0x0a, 2, 0x22, 1, 0], &[0x0a]] {
            assert!(measure::<v1::PublishRequest>(bytes).is_err(), "{bytes:?}");
        }
    }
}
