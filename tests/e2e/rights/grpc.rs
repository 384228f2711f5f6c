//! A gRPC client that needs no generated code: messages are JSON, encoded and decoded by the descriptors.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::LazyLock;

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf as _, BufMut as _, Bytes};
use futures::channel::mpsc::{self, UnboundedSender};
use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FileDescriptorSet, MethodDescriptorProto};
use semel_tests::wire::LIMIT;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime"));
static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::read);

/// Every method, as `package.Service/Method`.
pub(super) fn methods() -> impl Iterator<Item = &'static str> {
    SCHEMA.methods.keys().map(String::as_str)
}

/// The header by which a caller says who it is.
#[derive(Clone, Debug)]
pub(crate) enum Identity {
    Unauthenticated,
    Node(String),
    User(String),
}

/// The status of a call that has failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    /// Kafka's name of the error, or nothing.
    pub(crate) name: String,
    pub(crate) message: String,
}

/// One connection, which callers of any identity share.
#[derive(Clone)]
pub(crate) struct Connection(Channel);

/// A call in progress.
pub(crate) struct Call {
    method: &'static MethodDescriptorProto,
    requests: UnboundedSender<Bytes>,
    responses: Streaming<Bytes>,
}

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> Result<Self> {
        ensure!(address.ip().is_loopback(), "tests speak to loopback only, not {address}");
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.timeout(LIMIT);
        Ok(Self(RUNTIME.block_on(endpoint.connect())?))
    }

    /// Sends one request and takes the first response. An error of the server's is a [`Failure`].
    pub(crate) fn ask(&self, who: &Identity, method: &str, request: &Value) -> Result<Value> {
        self.start(who, method, request)?.receive()
    }

    /// `method` may lack the package `semel.v1`.
    pub(crate) fn start(&self, who: &Identity, method: &str, first: &Value) -> Result<Call> {
        let path = if method.contains('.') { method.to_owned() } else { format!("semel.v1.{method}") };
        let method = SCHEMA.methods.get(&path).with_context(|| format!("there is no method {path}"))?;
        let (requests, sent) = mpsc::unbounded();
        requests.unbounded_send(encode(method.input_type(), first)?.into())?;
        if !method.client_streaming() {
            requests.close_channel();
        }
        let mut request = tonic::Request::new(sent);
        match who {
            Identity::Unauthenticated => None,
            Identity::Node(proof) => request.metadata_mut().insert("semel-node", proof.parse()?),
            Identity::User(login) => request.metadata_mut().insert("authorization", login.parse()?),
        };
        let mut client = tonic::client::Grpc::new(self.0.clone());
        RUNTIME.block_on(async {
            client.ready().await?;
            let response = client.streaming(request, format!("/{path}").parse()?, Raw).await;
            Ok(Call { method, requests, responses: response.map_err(Failure::from)?.into_inner() })
        })
    }
}

impl Call {
    pub(crate) fn send(&self, request: &Value) -> Result<()> {
        // If the server has ended the call, the next response says why.
        drop(self.requests.unbounded_send(encode(self.method.input_type(), request)?.into()));
        Ok(())
    }

    pub(crate) fn receive(&mut self) -> Result<Value> {
        let next = RUNTIME.block_on(async { tokio::time::timeout(LIMIT, self.responses.message()).await });
        let bytes = next.context("no response")?.map_err(Failure::from)?.context("the call has ended")?;
        decode(self.method.output_type(), bytes)
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let name = if status.details().is_empty() {
            String::new()
        } else {
            semel_proto::v1::Error::from_status(&status).name
        };
        Self { code: status.code(), name, message: status.message().to_owned() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}: {}", self.code, self.name, self.message)
    }
}

impl std::error::Error for Failure {}

#[derive(Default)]
struct Schema {
    methods: BTreeMap<String, MethodDescriptorProto>,
    messages: BTreeMap<String, DescriptorProto>,
    /// By the enumeration's full name, a dot and the value's name.
    values: BTreeMap<String, i32>,
}

impl Schema {
    fn read() -> Self {
        let mut schema = Self::default();
        for file in FileDescriptorSet::decode(semel_proto::DESCRIPTORS).expect("descriptors").file {
            let package = file.package().to_owned();
            for service in &file.service {
                let path = |method: &MethodDescriptorProto| {
                    format!("{package}.{}/{}", service.name(), method.name())
                };
                schema.methods.extend(service.method.iter().map(|method| (path(method), method.clone())));
            }
            let scope = DescriptorProto {
                nested_type: file.message_type,
                enum_type: file.enum_type,
                ..Default::default()
            };
            schema.add(format!(".{package}"), scope);
        }
        schema
    }

    fn add(&mut self, name: String, message: DescriptorProto) {
        for nested in &message.nested_type {
            self.add(format!("{name}.{}", nested.name()), nested.clone());
        }
        for kind in &message.enum_type {
            let values = kind.value.iter();
            self.values.extend(
                values.map(|value| (format!("{name}.{}.{}", kind.name(), value.name()), value.number())),
            );
        }
        self.messages.insert(name, message);
    }
}

/// Bytes are text, or `{"base64": TEXT}`.
fn encode(message: &str, object: &Value) -> Result<Vec<u8>> {
    let mut out = Vec::new();
    for (name, values) in object.as_object().with_context(|| format!("{object} is no {message}"))? {
        let field = SCHEMA.messages[message].field.iter().find(|field| field.name() == name);
        let field = field.with_context(|| format!("{message} has no field {name}"))?;
        for value in values.as_array().map_or(std::slice::from_ref(values), Vec::as_slice) {
            let number = match (field.r#type(), value) {
                (Type::Enum, Value::String(name)) => {
                    let number = SCHEMA.values.get(&format!("{}.{name}", field.type_name()));
                    Some(i64::from(*number.with_context(|| format!("there is no value {name}"))?))
                }
                _ => value.as_i64().or(value.as_bool().map(i64::from)),
            };
            let tag = field.number().cast_unsigned();
            if let Some(number) = number {
                encode_key(tag, WireType::Varint, &mut out);
                encode_varint(number.cast_unsigned(), &mut out);
            } else {
                let bytes = match (value.as_str(), value["base64"].as_str()) {
                    (Some(text), _) => text.into(),
                    (None, Some(encoded)) => STANDARD.decode(encoded)?,
                    (None, None) => encode(field.type_name(), value)?,
                };
                prost::encoding::bytes::encode(tag, &bytes, &mut out);
            }
        }
    }
    Ok(out)
}

/// Enumerations become numbers; bytes, and packed or fixed-width numbers, become text.
fn decode(message: &str, mut bytes: Bytes) -> Result<Value> {
    let mut object = json!({});
    while bytes.has_remaining() {
        let (tag, wire_type) = decode_key(&mut bytes)?;
        let field = SCHEMA.messages[message].field.iter().find(|field| field.number().cast_unsigned() == tag);
        let field = field.with_context(|| format!("{message} has no field {tag}"))?;
        let text = |bytes: Bytes| Value::from(String::from_utf8_lossy(&bytes));
        let value = match wire_type {
            WireType::Varint => decode_varint(&mut bytes)?.cast_signed().into(),
            WireType::SixtyFourBit => text(bytes.split_to(8)),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut bytes)?)?;
                let inner = bytes.split_to(length);
                if field.r#type() == Type::Message { decode(field.type_name(), inner)? } else { text(inner) }
            }
            other => bail!("wire type {other:?} in {message}"),
        };
        match (&mut object[field.name()], field.label()) {
            (Value::Array(values), _) => values.push(value),
            (place, Label::Repeated) => *place = json!([value]),
            (place, _) => *place = value,
        }
    }
    Ok(object)
}

/// The codec of messages that are encoded already.
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
