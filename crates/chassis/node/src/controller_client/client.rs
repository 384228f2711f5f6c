//! Calls to the controllers: finds the leader among the configured addresses, and those that the cluster has told of
//! since, and follows its hints.

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::future::{BoxFuture, select_all};
use parking_lot::Mutex;
use semel_model::{Backoff, ControllerEpoch, MetadataIndex};
use semel_proto::{
    internal::v1::controller_service_client::ControllerServiceClient,
    v1::{Error, ErrorCode},
};
use tokio::{sync::watch, time::Instant};
use tonic::{Response, Status};

use super::{ANSWER_WITHIN, history::Witness, probes::ping};
use crate::transport::grpc::{Channel, ChannelPool, was_not_sent};

/// The trailer in which a controller that does not lead names the one that does.
const LEADER_HINT: &str = "semel-controller-leader";
/// Between two rounds over all controllers when none leads.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(40));
/// How long a controller may be silent before the next one is tried beside it, while the leader is not known.
const HEDGE_AFTER: Duration = Duration::from_millis(200);
/// Metadata images and deltas may be large; everything else is small.
const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// The generated client over a traced channel.
pub type Client = ControllerServiceClient<Channel>;

/// Whether a call may be sent again when nobody knows if the first one took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// It changes nothing, or doing it twice is doing it once.
    Safe,
    /// It is sent again only where it certainly did not take effect.
    OnlyIfNotSent,
}

/// What is known of who leads the controllers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lead {
    /// The last one that answered as leader, or that another one named; `None` if nobody is known to lead.
    pub address: Option<String>,
    /// The newest epoch heard of. A controller that leads in an older one was deposed.
    pub epoch: ControllerEpoch,
}

/// Finds the leading controller and calls it. Cheap to clone; all clones are one.
#[derive(Clone)]
pub struct ControllerClient {
    inner: Arc<Inner>,
}

struct Inner {
    /// As configured: `host:port`. Asked for ever: what the cluster said last may be of long ago.
    configured: Vec<String>,
    /// Those, and after them the ones that the cluster says it has.
    addresses: Mutex<Arc<[String]>>,
    lead: watch::Sender<Lead>,
    /// The address of `lead`, once it has answered. One that another controller has only named may be out of this node's reach.
    answering: watch::Sender<Option<String>>,
    /// The newest metadata index known to be committed.
    committed: watch::Sender<MetadataIndex>,
    /// Where the next round over `addresses` starts.
    next: AtomicUsize,
    channels: ChannelPool,
    unreadable: watch::Sender<Option<String>>,
    witness: Mutex<Witness>,
}

impl ControllerClient {
    /// `addresses`: the controllers' gRPC addresses, `host:port`; at least one.
    #[must_use]
    pub fn new(addresses: Vec<String>) -> Self {
        Self {
            inner: Arc::new(Inner {
                addresses: Mutex::new(addresses.clone().into()),
                configured: addresses,
                lead: watch::Sender::new(Lead { address: None, epoch: ControllerEpoch(0) }),
                answering: watch::Sender::new(None),
                committed: watch::Sender::new(MetadataIndex::ZERO),
                next: AtomicUsize::new(0),
                channels: ChannelPool::default(),
                unreadable: watch::Sender::new(None),
                witness: Mutex::default(),
            }),
        }
    }

    /// The cluster says where its controllers are. They are asked too from here on: the configured ones may all have been
    /// replaced.
    pub fn learned_controllers<'a>(&self, addresses: impl Iterator<Item = &'a str>) {
        let configured = &self.inner.configured;
        let is_other =
            |address: &&str| !address.is_empty() && configured.iter().all(|known| known != address);
        let others: Vec<&str> = addresses.filter(is_other).collect();
        let mut known = self.inner.addresses.lock();
        if !known.iter().skip(configured.len()).eq(&others) {
            *known = configured.iter().cloned().chain(others.into_iter().map(str::to_owned)).collect();
        }
    }

    /// Every address at which a controller may be: the configured ones, then those that the cluster has told of.
    #[must_use]
    pub fn addresses(&self) -> Arc<[String]> {
        Arc::clone(&self.inner.addresses.lock())
    }

    /// A client of the controller to ask next, and its address: the known leader, else the next of all that are known.
    ///
    /// Errors: INVALID_REQUEST if what is configured is no address.
    pub fn candidate(&self) -> Result<(String, Client), Error> {
        let address = self.inner.lead.borrow().address.clone().unwrap_or_else(|| {
            let (at, addresses) = (self.inner.next.fetch_add(1, Ordering::Relaxed), self.addresses());
            addresses[at % addresses.len()].clone()
        });
        let client = client(self.channel(&address)?);
        Ok((address, client))
    }

    /// As [`candidate`](Self::candidate), but passes over controllers whose hosts are silent.
    pub(super) async fn next_address(&self) -> String {
        let known = self.inner.lead.borrow().address.clone();
        match known {
            Some(address) => address,
            None => self.first_not_silent(self.inner.next.fetch_add(1, Ordering::Relaxed)).await,
        }
    }

    /// The controller whose `turn` it is, or a later one if that neither responds nor refuses soon. A host that is down would
    /// otherwise cost a whole connect timeout in every round.
    pub(super) fn first_not_silent(&self, turn: usize) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let addresses = self.addresses();
            if let [only] = &addresses[..] {
                return only.clone();
            }
            let in_turn = addresses.iter().cycle().skip(turn % addresses.len()).take(addresses.len());
            let attempts: Vec<_> = (0..)
                .zip(in_turn)
                .map(|(place, address)| {
                    Box::pin(async move {
                        tokio::time::sleep(HEDGE_AFTER * place).await;
                        ping(self.channel(address).ok(), ANSWER_WITHIN).await;
                        address.clone()
                    })
                })
                .collect();
            select_all(attempts).await.0
        })
    }

    /// The leader that has last answered this node, unless it has failed or been replaced since.
    pub(super) fn answering(&self) -> watch::Receiver<Option<String>> {
        self.inner.answering.subscribe()
    }

    /// Ends when a controller other than the one at `address` has answered as the leader.
    pub(super) async fn until_another_answers(&self, address: &str) {
        // The sender lives in self.
        let _ =
            self.answering().wait_for(|leader| leader.as_ref().is_some_and(|leader| leader != address)).await;
    }

    fn answered(&self, address: &str) {
        self.learned_leader(address.to_owned());
        self.inner
            .answering
            .send_if_modified(|known| known.replace(address.to_owned()).as_deref() != Some(address));
    }

    pub(super) fn witness(&self) -> &Mutex<Witness> {
        &self.inner.witness
    }

    pub(super) fn channel(&self, address: &str) -> Result<Channel, Error> {
        self.inner.channels.get(address).map_err(|cause| {
            Error::new(
                ErrorCode::InvalidRequest,
                format!("controller address {address:?} is not host:port: {cause}"),
            )
        })
    }

    /// Learns from a failed answer of `address` who leads; whoever failed is not asked first again.
    pub fn learn(&self, address: &str, status: &Status) {
        let hint =
            status.metadata().get(LEADER_HINT).and_then(|value| value.to_str().ok()).map(str::to_owned);
        match hint {
            Some(hint) if !hint.is_empty() && hint != address => self.learned_leader(hint),
            _ => self.forget(address),
        }
    }

    /// Whoever is at `address` is not asked first again.
    pub fn forget(&self, address: &str) {
        self.inner.answering.send_if_modified(|known| known.take_if(|known| known == address).is_some());
        self.inner.lead.send_if_modified(|lead| {
            let led = lead.address.as_deref() == Some(address);
            if led {
                lead.address = None;
            }
            led
        });
    }

    /// `address` answered as the leader, or was named as it.
    pub fn learned_leader(&self, address: String) {
        self.inner.answering.send_if_modified(|known| known.take_if(|known| *known != address).is_some());
        self.inner.lead.send_if_modified(|lead| {
            let news = lead.address.as_ref() != Some(&address);
            lead.address = Some(address);
            news
        });
    }

    /// `address` answered as the leader of `epoch`.
    ///
    /// Errors: STALE_CONTROLLER_EPOCH if a newer epoch is known: the answer must not be obeyed, and `address` is not
    /// asked first again.
    pub fn heard(&self, address: &str, epoch: ControllerEpoch) -> Result<(), Error> {
        let newest = self.inner.lead.borrow().epoch;
        if epoch < newest {
            self.forget(address);
            return Err(Error::new(
                ErrorCode::StaleControllerEpoch,
                format!(
                    "controller {address} is the leader of stale epoch {epoch}; the newest known epoch is {newest}"
                ),
            ));
        }
        self.observe(epoch);
        self.answered(address);
        Ok(())
    }

    /// Something was committed in `epoch`: whoever leads in an older one was deposed.
    pub fn observe(&self, epoch: ControllerEpoch) {
        self.inner.lead.send_if_modified(|lead| {
            let news = epoch > lead.epoch;
            lead.epoch = lead.epoch.max(epoch);
            news
        });
    }

    /// A leader said how far the metadata is committed.
    pub fn committed(&self, index: MetadataIndex) {
        self.inner.committed.send_if_modified(|known| {
            let moved = *known < index;
            *known = (*known).max(index);
            moved
        });
    }

    /// How far the metadata is known to be committed, as it moves.
    pub fn follow_committed(&self) -> watch::Receiver<MetadataIndex> {
        self.inner.committed.subscribe()
    }

    /// Who leads, as it becomes known.
    pub fn lead(&self) -> watch::Receiver<Lead> {
        self.inner.lead.subscribe()
    }

    /// Why this node cannot follow the metadata, while its watcher meets something that it cannot decode, or a backup.
    #[must_use]
    pub fn unreadable(&self) -> Option<String> {
        self.inner.unreadable.borrow().clone()
    }

    /// Returns whether the metadata had been readable until now.
    pub(super) fn set_unreadable(&self, why: Option<String>) -> bool {
        self.inner.unreadable.send_replace(why).is_none()
    }

    /// Calls the leader until it answers or `within` is over.
    ///
    /// Errors: the controller's own error; `REQUEST_TIMED_OUT` when no leader answered in time;
    /// `NETWORK_EXCEPTION` when the fate of a call that must not be repeated is unknown.
    pub async fn call<T, F, Fut>(&self, within: Duration, repeat: Repeat, call: F) -> Result<T, Error>
    where
        F: Fn(Client) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_on(within, repeat, |channel| call(client(channel))).await
    }

    /// As [`call`](Self::call), to any service of the leader.
    pub async fn call_on<T, F, Fut>(&self, within: Duration, repeat: Repeat, call: F) -> Result<T, Error>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_as(within, repeat, call, |address, _| {
            self.answered(address);
            Ok(())
        })
        .await
    }

    /// As [`call`](Self::call), for an answer that tells its controller's epoch: one of an older epoch than is known
    /// is not an answer. The call is repeated then, so it must be one that may be.
    pub async fn call_in_epoch<T, F, Fut>(
        &self,
        within: Duration,
        call: F,
        epoch_of: impl Fn(&T) -> ControllerEpoch,
    ) -> Result<T, Error>
    where
        F: Fn(Client) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_as(
            within,
            Repeat::Safe,
            |channel| call(client(channel)),
            |address, answer| self.heard(address, epoch_of(answer)),
        )
        .await
    }

    /// Asks what any controller can answer: that one does answer says nothing about who leads.
    pub async fn ask<T, F, Fut>(&self, within: Duration, call: F) -> Result<T, Error>
    where
        F: Fn(Client) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_as(within, Repeat::Safe, |channel| call(client(channel)), |_, _| Ok(())).await
    }

    async fn call_as<T, F, Fut>(
        &self,
        within: Duration,
        repeat: Repeat,
        call: F,
        accept: impl Fn(&str, &T) -> Result<(), Error>,
    ) -> Result<T, Error>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let (began, mut retries) = (Instant::now(), BACKOFF.for_at_most(within));
        let mut failures = 0_usize;
        loop {
            let Ok(address) = tokio::time::timeout_at(began + within, self.next_address()).await else {
                let what =
                    format!("none of the controllers {:?} responded within {within:?}", self.addresses());
                return Err(Error::new(ErrorCode::RequestTimedOut, what));
            };
            let (error, again) =
                match tokio::time::timeout_at(began + within, call(self.channel(&address)?)).await {
                    Ok(Ok(response)) => {
                        let answer = response.into_inner();
                        match accept(&address, &answer) {
                            Ok(()) => return Ok(answer),
                            Err(error) => (error, repeat == Repeat::Safe),
                        }
                    }
                    Ok(Err(status)) => {
                        self.learn(&address, &status);
                        let error = Error::from_status(&status);
                        let again = match error.error_code() {
                            ErrorCode::NotController => true,
                            ErrorCode::NetworkException => repeat == Repeat::Safe || was_not_sent(&status),
                            _ => return Err(error),
                        };
                        (error, again)
                    }
                    Err(_) => {
                        // It may be one that hangs: the next call asks another.
                        self.forget(&address);
                        return Err(Error::new(
                            ErrorCode::RequestTimedOut,
                            format!("controller {address} did not respond within {within:?}"),
                        ));
                    }
                };
            if !again {
                return Err(error);
            }
            failures += 1;
            let Some(delay) = retries.next_delay(began.elapsed()) else {
                return Err(Error::new(
                    ErrorCode::RequestTimedOut,
                    format!(
                        "no active controller found among {:?} within {within:?}; last response: {error}",
                        self.addresses()
                    ),
                ));
            };
            // A hint is followed at once; a whole round without a leader waits a little for the election.
            let count = self.addresses().len();
            if failures.is_multiple_of(count + 1) || count == 1 {
                tokio::time::sleep(delay).await;
            }
        }
    }
}

pub(super) fn client(channel: Channel) -> Client {
    ControllerServiceClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client() -> ControllerClient {
        ControllerClient::new(vec!["a:1".to_owned(), "b:1".to_owned()])
    }

    fn led_by(client: &ControllerClient) -> Option<String> {
        client.lead().borrow().address.clone()
    }

    /// Calls a controller that dies on each request before it has read all of it, so that the connection is reset.
    async fn call_dying_controller(repeat: Repeat) -> (ErrorCode, usize) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = ControllerClient::new(vec![listener.local_addr().unwrap().to_string()]);
        let attempts = AtomicUsize::new(0);
        let call = client.call(Duration::from_secs(60), repeat, |mut client| {
            let attempt = attempts.fetch_add(1, Ordering::Relaxed);
            async move {
                if attempt == 3 {
                    return Err(Error::new(ErrorCode::PolicyViolation, "an answer").into_status());
                }
                client.describe_quorum(semel_proto::internal::v1::DescribeQuorumRequest {}).await
            }
        });
        let die = async {
            loop {
                let (connection, _) = listener.accept().await.unwrap();
                let mut unread = [0; 4096];
                // The preface and the settings are shorter.
                while connection.peek(&mut unread).await.unwrap() < 128 {
                    tokio::task::yield_now().await;
                }
            }
        };
        let error = tokio::select! {
            answer = call => answer.unwrap_err(),
            () = die => unreachable!(),
        };
        (error.error_code(), attempts.into_inner())
    }

    #[tokio::test]
    async fn a_call_whose_connection_breaks_is_repeated_only_if_that_is_safe() {
        assert_eq!(call_dying_controller(Repeat::Safe).await, (ErrorCode::PolicyViolation, 4));
        assert_eq!(call_dying_controller(Repeat::OnlyIfNotSent).await, (ErrorCode::NetworkException, 1));
    }

    #[test]
    fn a_deposed_controller_is_not_obeyed() {
        let client = client();
        assert!(client.heard("a:1", ControllerEpoch(3)).is_ok());
        assert_eq!(led_by(&client).as_deref(), Some("a:1"));
        // The metadata says that another one leads by now.
        client.observe(ControllerEpoch(5));
        let refused = client.heard("a:1", ControllerEpoch(3)).unwrap_err();
        assert_eq!(refused.error_code(), ErrorCode::StaleControllerEpoch);
        assert_eq!(led_by(&client), None);
        assert!(client.heard("b:1", ControllerEpoch(5)).is_ok());
        assert!(client.heard("a:1", ControllerEpoch(4)).is_err());
        assert_eq!(led_by(&client).as_deref(), Some("b:1"));
        client.observe(ControllerEpoch(1));
        assert_eq!(client.lead().borrow().epoch, ControllerEpoch(5));
    }

    #[test]
    fn controllers_added_later_are_asked_too() {
        let client = client();
        let asked = |client: &ControllerClient| client.addresses().to_vec();
        client.learned_controllers(["b:1", "", "c:1"].into_iter());
        assert_eq!(asked(&client), ["a:1", "b:1", "c:1"]);
        client.learned_controllers(["c:1", "d:1"].into_iter());
        assert_eq!(asked(&client), ["a:1", "b:1", "c:1", "d:1"]);
        client.learned_controllers(["d:1"].into_iter());
        assert_eq!(asked(&client), ["a:1", "b:1", "d:1"]);
    }

    #[test]
    fn hints_are_followed_and_failures_forgotten() {
        let client = client();
        let mut hint = Error::new(ErrorCode::NotController, "not me").into_status();
        hint.metadata_mut().insert(LEADER_HINT, "b:1".parse().unwrap());
        client.learn("a:1", &hint);
        assert_eq!(led_by(&client).as_deref(), Some("b:1"));
        // What another one failed at says nothing about the leader.
        client.learn("a:1", &Status::unavailable("gone"));
        assert_eq!(led_by(&client).as_deref(), Some("b:1"));
        client.learn("b:1", &Status::unavailable("gone"));
        assert_eq!(led_by(&client), None);
    }
}
