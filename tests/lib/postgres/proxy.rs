//! A TCP proxy whose connections go silent at a chosen statement, as in a failover: nothing more arrives, and nothing is closed.

use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use anyhow::Result;

use super::{LIMIT, url};
use crate::wait;

/// The first thing that a silent connection loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// The server never sees the statement.
    Request,
    /// The server runs it, and the client never hears.
    Response,
    /// No connection goes silent, and only new ones go to the next server.
    Nothing,
}

/// A proxy on loopback, for the rest of the process. In what is encrypted it finds only the empty text.
#[derive(Debug, Clone)]
pub struct Proxy {
    port: u16,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    server: u16,
    /// Connections of an earlier one are silent.
    generation: u32,
    /// That of the latest connection.
    connected: u32,
    trap: Option<Trap>,
    /// The sockets of silent connections, which stay open.
    held: Vec<TcpStream>,
}

#[derive(Debug)]
struct Trap {
    texts: VecDeque<String>,
    lost: Lost,
    next_server: u16,
}

impl Proxy {
    /// Starts one for the server at this port.
    ///
    /// # Errors
    /// There is no port or no thread for it.
    pub fn start(server: u16) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let state =
            Mutex::new(State { server, generation: 0, connected: 0, trap: None, held: Vec::new() }).into();
        let proxy = Self { port: listener.local_addr()?.port(), state };
        let own = proxy.clone();
        thread::Builder::new().name("proxy".into()).spawn(move || {
            for client in listener.incoming().flatten() {
                // The client sees a failure here as a closed connection.
                drop(own.connect(&client));
            }
        })?;
        Ok(proxy)
    }

    /// Of the database, through it.
    #[must_use]
    pub fn url(&self) -> String {
        url(self.port)
    }

    /// Once clients have sent messages with these texts, in this order, all connections go silent. New ones go to `next_server`.
    pub fn silence_at(&self, texts: &[&str], lost: Lost, next_server: u16) {
        let texts = texts.iter().map(ToString::to_string).collect();
        self.lock().trap = Some(Trap { texts, lost, next_server });
    }

    /// Waits until that has happened.
    ///
    /// # Errors
    /// It has not.
    pub fn wait_for_silence(&self) -> Result<()> {
        let what = format!("{:?}", self.lock().trap);
        wait::until(what, LIMIT, || Ok(self.lock().trap.is_none().then_some(())))
    }

    /// Waits until a client has connected since the last silence.
    ///
    /// # Errors
    /// None has.
    pub fn wait_for_client(&self) -> Result<()> {
        wait::until("a new connection", LIMIT, || {
            let state = self.lock();
            Ok((state.connected == state.generation).then_some(()))
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connect(&self, client: &TcpStream) -> io::Result<()> {
        let mut state = self.lock();
        state.connected = state.generation;
        let (server, generation) = (TcpStream::connect(("127.0.0.1", state.server))?, state.generation);
        for (from, to, is_request) in [(client, &server, true), (&server, client, false)] {
            let (from, to, proxy) = (from.try_clone()?, to.try_clone()?, self.clone());
            to.set_nodelay(true)?;
            let forward = move || proxy.forward(from, to, generation, is_request);
            thread::Builder::new().name("proxied connection".into()).spawn(forward)?;
        }
        Ok(())
    }

    fn forward(&self, mut from: TcpStream, mut to: TcpStream, generation: u32, is_request: bool) {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let mut state = self.lock();
            let passes = state.generation == generation
                && !(is_request && state.inspect(&buffer[..length]) == Some(Lost::Request));
            drop(state);
            if passes && to.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        let mut state = self.lock();
        if state.generation == generation {
            drop(to.shutdown(Shutdown::Both));
        } else {
            state.held.push(to);
        }
    }
}

impl State {
    /// What is lost, if this request springs the trap.
    fn inspect(&mut self, request: &[u8]) -> Option<Lost> {
        let request = String::from_utf8_lossy(request);
        self.trap.as_mut()?.texts.pop_front_if(|text| request.contains(text.as_str()))?;
        let trap = self.trap.take_if(|trap| trap.texts.is_empty())?;
        self.server = trap.next_server;
        self.generation += u32::from(trap.lost != Lost::Nothing);
        Some(trap.lost)
    }
}
