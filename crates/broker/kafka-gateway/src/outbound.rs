//! From answers to the socket: bytes by `writev`, file ranges by `sendfile` or gathered into one buffer.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    os::fd::{AsFd, BorrowedFd},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use semel_kafka_wire::{Chunk, Frame};
use semel_tls::Socket;
use tokio::{
    io::{AsyncWrite as _, Interest},
    net::TcpStream,
};

use crate::backend::FileRange;

/// The most pieces in one `writev`.
const SLICES_MAX: usize = 64;
/// A file range up to this size is copied, and leaves with its neighbours: a packet for each would cost both ends more.
const COPIED_BYTES_MAX: u64 = 8 << 10;
/// The bytes before a larger file range leave at once, so that the client wakes up while the range is being sent.
const JOINED_BYTES_MAX: u64 = 256 << 10;
/// Whether the system has Linux's `sendfile`. Without it file ranges are read and written, as under TLS.
const HAS_SENDFILE: bool = cfg!(target_os = "linux");
/// The most bytes in one `sendfile`: measured best, and it leaves the thread to others in between.
const SENDFILE_BYTES: u64 = 1 << 20;
/// The most bytes that are gathered at a time, and so the most records that a connection holds.
const READ_BYTES: u64 = 256 << 10;
/// The same while memory is short: within what any connection may hold.
const SHORT_READ_BYTES: u64 = 16 << 10;

/// An answer whose file ranges aren't those of its response: a fault of the backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadAnswer {
    #[error("response refers to file range {token}, which is missing or was already sent")]
    NoRange { token: u32 },
    #[error("file range {token} has {actual} bytes but the response declares {promised}")]
    WrongLength { token: u32, promised: u32, actual: u64 },
}

/// The sending side of a connection.
#[derive(Debug)]
pub(crate) struct Outbound<R> {
    pieces: VecDeque<Piece<R>>,
    /// Frames not yet sent in full.
    frames: usize,
    /// Bytes in memory not yet sent.
    memory: usize,
    /// Whether its user's connections hold much, so that it gathers little at a time.
    pub(crate) is_short_of_memory: bool,
}

#[derive(Debug)]
enum Piece<R> {
    Bytes(Bytes),
    File {
        range: R,
        position: u64,
        remaining: u64,
    },
    /// The frame before this is sent.
    End,
}

/// What a turn of writing did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sent {
    /// All bytes.
    pub(crate) bytes: usize,
    /// Those that went by `sendfile`.
    pub(crate) sendfile: usize,
}

impl<R: FileRange> Outbound<R> {
    pub(crate) fn new() -> Self {
        Self { pieces: VecDeque::new(), frames: 0, memory: 0, is_short_of_memory: false }
    }

    /// Queues a frame. Errors: [`BadAnswer`], and then part of it may be queued: the connection can't go on.
    pub(crate) fn push(&mut self, frame: Frame, ranges: Vec<R>) -> Result<(), BadAnswer> {
        let mut ranges: Vec<Option<R>> = ranges.into_iter().map(Some).collect();
        for chunk in frame.into_chunks() {
            match chunk {
                Chunk::Bytes(bytes) => {
                    self.memory += bytes.len();
                    self.pieces.push_back(Piece::Bytes(bytes));
                }
                Chunk::External(external) => {
                    let token = external.token;
                    let range = ranges
                        .get_mut(token as usize)
                        .and_then(Option::take)
                        .ok_or(BadAnswer::NoRange { token })?;
                    let actual = range.len();
                    if actual != u64::from(external.len) {
                        return Err(BadAnswer::WrongLength { token, promised: external.len, actual });
                    }
                    let position = range.position();
                    self.pieces.push_back(Piece::File { range, position, remaining: actual });
                }
            }
        }
        self.pieces.push_back(Piece::End);
        self.frames += 1;
        Ok(())
    }

    /// Queues a SASL token with only its length in front, as after SaslHandshake v0.
    pub(crate) fn push_token(&mut self, token: &[u8]) {
        let framed = [&(token.len() as u32).to_be_bytes(), token].concat();
        self.memory += framed.len();
        self.pieces.extend([Piece::Bytes(framed.into()), Piece::End]);
        self.frames += 1;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    pub(crate) fn frames(&self) -> usize {
        self.frames
    }

    pub(crate) fn memory(&self) -> usize {
        self.memory
    }

    /// Sends what the socket takes, about `budget` bytes at most. `Pending`: the socket takes no more for now, and
    /// `sent` says what it took before.
    ///
    /// Errors: the socket's; `UnexpectedEof` if a file is shorter than its range.
    pub(crate) fn poll_send(
        &mut self,
        stream: &mut Socket,
        cx: &mut Context<'_>,
        budget: usize,
        sent: &mut Sent,
    ) -> Poll<io::Result<()>> {
        while sent.bytes < budget {
            match self.pieces.front_mut() {
                None => break,
                Some(Piece::End) => {
                    ready!(Pin::new(&mut *stream).poll_flush(cx))?;
                    self.pieces.pop_front();
                    self.frames -= 1;
                }
                Some(Piece::Bytes(_)) => {
                    self.gather(HAS_SENDFILE && stream.plain().is_some())?;
                    let count = ready!(self.poll_bytes(stream, cx))?;
                    sent.bytes += count;
                }
                Some(Piece::File { range, position, remaining }) => {
                    if *remaining == 0 {
                        self.pieces.pop_front();
                    } else if let Some(stream) = stream.plain().filter(|_| HAS_SENDFILE)
                        && let held = range.descriptor()
                        && let Some(file) = held.as_deref().map(AsFd::as_fd).or_else(|| range.as_fd())
                    {
                        let most = (*remaining).min(SENDFILE_BYTES) as usize;
                        let count =
                            ready!(poll_call(stream, cx, || sendfile(stream, file, *position, most)))?;
                        if count == 0 {
                            return Poll::Ready(Err(short_file()));
                        }
                        *position += count as u64;
                        *remaining -= count as u64;
                        sent.bytes += count;
                        sent.sendfile += count;
                    } else {
                        self.gather(false)?;
                    }
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Copies the pieces at the front into one buffer, up to a range that is better sent from its file. Does nothing if none is a range.
    fn gather(&mut self, has_sendfile: bool) -> io::Result<()> {
        let most = if self.is_short_of_memory { SHORT_READ_BYTES } else { READ_BYTES };
        let (mut size, mut gathered) = (0, 0);
        for piece in &self.pieces {
            match piece {
                _ if size >= most => break,
                Piece::Bytes(bytes) if bytes.len() as u64 <= COPIED_BYTES_MAX => size += bytes.len() as u64,
                Piece::File { range, remaining, .. }
                    if !has_sendfile
                        || *remaining <= COPIED_BYTES_MAX
                        || range.descriptor().is_none() && range.as_fd().is_none() =>
                {
                    size += (*remaining).min(most - size);
                    gathered = size as usize;
                }
                Piece::Bytes(_) | Piece::File { .. } | Piece::End => break,
            }
        }
        if gathered == 0 {
            return Ok(());
        }
        // Large blocks begin at a page, and TLS copies them to 5 bytes after the start of another. AMD's processors copy several times
        // slower between addresses that are so close within their pages.
        let skew = if gathered as u64 > COPIED_BYTES_MAX { 2048 } else { 0 };
        let mut buffer = Vec::with_capacity(skew + gathered);
        buffer.resize(skew, 0);
        while let room @ 1.. = skew + gathered - buffer.len() {
            match self.pieces.pop_front() {
                Some(Piece::Bytes(bytes)) => {
                    buffer.extend_from_slice(&bytes);
                    self.memory -= bytes.len();
                }
                Some(Piece::File { range, position, remaining }) => {
                    let count = remaining.min(room as u64);
                    range.read_onto(&mut buffer, position, count as usize)?;
                    if count < remaining {
                        self.pieces.push_front(Piece::File {
                            range,
                            position: position + count,
                            remaining: remaining - count,
                        });
                    }
                }
                Some(Piece::End) | None => unreachable!("only pieces that were counted are gathered"),
            }
        }
        self.memory += gathered;
        self.pieces.push_front(Piece::Bytes(Bytes::from(buffer).slice(skew..)));
        Ok(())
    }

    /// Writes the bytes at the front, up to the next file range.
    fn poll_bytes(&mut self, stream: &mut Socket, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let (mut used, mut precedes_file) = (0, false);
        for piece in &self.pieces {
            match piece {
                Piece::Bytes(bytes) if used < SLICES_MAX => {
                    slices[used] = IoSlice::new(bytes);
                    used += 1;
                }
                Piece::End => {}
                next => {
                    precedes_file = matches!(next, Piece::File { remaining: 1..=JOINED_BYTES_MAX, .. });
                    break;
                }
            }
        }
        let count = ready!(match stream.plain().filter(|_| HAS_SENDFILE && precedes_file) {
            Some(plain) => poll_call(plain, cx, || send_with_next(plain, &slices[..used])),
            None => Pin::new(stream).poll_write_vectored(cx, &slices[..used]),
        })?;
        if count == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.memory -= count;
        let mut left = count;
        while left > 0 {
            match self.pieces.front_mut() {
                Some(Piece::Bytes(bytes)) if bytes.len() > left => {
                    bytes.advance(left);
                    left = 0;
                }
                Some(Piece::Bytes(bytes)) => {
                    left -= bytes.len();
                    self.pieces.pop_front();
                }
                Some(Piece::End) => {
                    self.pieces.pop_front();
                    self.frames -= 1;
                }
                Some(Piece::File { .. }) | None => break,
            }
        }
        Poll::Ready(Ok(count))
    }
}

/// Makes a system call that writes to the socket, once it has room.
fn poll_call(
    stream: &TcpStream,
    cx: &mut Context<'_>,
    call: impl Fn() -> io::Result<usize>,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(stream.poll_write_ready(cx))?;
        match stream.try_io(Interest::WRITABLE, &call) {
            Ok(count) => return Poll::Ready(Ok(count)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Poll::Ready(Err(error)),
        }
    }
}

#[cfg(target_os = "linux")]
fn sendfile(stream: &TcpStream, file: BorrowedFd<'_>, mut position: u64, count: usize) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(stream, file, Some(&mut position), count)?)
}

#[cfg(not(target_os = "linux"))]
fn sendfile(_: &TcpStream, _: BorrowedFd<'_>, _: u64, _: usize) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Writes bytes that leave in one packet with the next write. A packet for each partition's header would cost both ends more.
#[cfg(target_os = "linux")]
fn send_with_next(stream: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
    Ok(sendmsg(stream, slices, &mut SendAncillaryBuffer::default(), SendFlags::MORE | SendFlags::NOSIGNAL)?)
}

#[cfg(not(target_os = "linux"))]
fn send_with_next(_: &TcpStream, _: &[IoSlice<'_>]) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

fn short_file() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "file ends inside a range that is being sent to a client")
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Zeros;

    impl FileRange for Zeros {
        fn position(&self) -> u64 {
            0
        }

        fn len(&self) -> u64 {
            1 << 20
        }

        fn as_fd(&self) -> Option<BorrowedFd<'_>> {
            None
        }

        fn read_onto(&self, out: &mut Vec<u8>, _: u64, len: usize) -> io::Result<()> {
            out.resize(out.len() + len, 0);
            Ok(())
        }
    }

    #[test]
    fn a_slow_reader_holds_few_records_while_memory_is_short() {
        for (is_short_of_memory, held) in [(false, READ_BYTES), (true, SHORT_READ_BYTES)] {
            let mut outbound = Outbound { is_short_of_memory, ..Outbound::new() };
            outbound.pieces.push_back(Piece::File { range: Zeros, position: 0, remaining: Zeros.len() });
            outbound.gather(false).unwrap();
            assert_eq!(outbound.memory() as u64, held);
        }
    }
}
