//! gRPC servers and client channels, set up alike in every process.

mod admission;
mod authenticate;
mod calls;
mod client;
mod connection;
mod delegation;
mod encoded;
pub mod forwarded;
mod keepalive;
mod linger;
mod observe;
mod pool;
mod probe;
mod reflection;
mod server;
pub mod testing;
mod timeout;

pub use admission::{Grants, ResponseShare, StreamBuffers, admit_messages};
pub(crate) use authenticate::Handshake;
pub use authenticate::{LoginVerifier, Peer};
pub use calls::{CallError, Calls, Outgoing, answer_calls};
pub use client::{Channel, ChannelConfig, ChannelError, NodeHeaders, channel, connect_locally, was_not_sent};
pub use delegation::Delegation;
pub use encoded::stream_of;
pub use keepalive::Keepalive;
pub use pool::ChannelPool;
pub use probe::probe_process;
pub use server::{GrpcError, Server, ServerConfig};
pub use timeout::call_timeout;

/// The most one message may hold, in bytes, unless a service says otherwise: pass it to a generated service's
/// `max_decoding_message_size` (tonic's own default is 4 MiB).
pub const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// HTTP/2 flow control, in bytes. Measured best for 1 MiB messages from server to client; the smaller defaults leave
/// a stream waiting for window updates.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
const FRAME_BYTES: u32 = 256 << 10;
