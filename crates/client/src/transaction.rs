//! Transactions: records and committed offsets that count together or not at all.
//!
//! ```text
//! Cluster::transactional ──▶ Transactional ──begin──▶ Transaction ──send, send_offsets──▶ commit | abort | drop
//!                                 ▲                                                           │
//!                                 └─────────── its identity for the next transaction ─────────┘
//! ```
//!
//! Records go the way of every producer's: gathered, sent in the background, retried. Every transaction has an epoch of its
//! own (KIP-890), so nothing that was delayed on the way can join the next one. What a failure means is decided in
//! `semel_client_core::transaction`.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures::future::BoxFuture;
use semel_client_core::{
    producer::{Identity, Reason},
    transaction::{self as core, Step, Verdict},
};
use semel_model::{ProducerEpoch, ProducerId};
use semel_proto::v1::{self, CoordinatorType, ErrorCode};
use tokio::{runtime::Handle, task::JoinHandle};

use crate::{
    Acks, Cluster, Error, GroupPosition, Producer, ProducerConfig, ProducerRecord, Receipt,
    coordinator::{Coordinator, groups, transactions},
    error::{Failed, Safety},
};

/// How a [`Transactional`] producer works.
///
/// ```
/// use semel_client::TransactionalConfig;
/// use std::time::Duration;
///
/// let config = TransactionalConfig { timeout: Duration::from_secs(20), ..TransactionalConfig::default() };
/// ```
#[derive(Clone, Debug)]
pub struct TransactionalConfig {
    /// A transaction that is open for longer is aborted by its coordinator. Default 60 s (`transaction.timeout.ms`).
    pub timeout: Duration,
    /// How records are gathered and sent. Its `acks` are always all, and it gives up no later than `timeout`.
    pub producer: ProducerConfig,
}

impl Default for TransactionalConfig {
    fn default() -> Self {
        Self { timeout: Duration::from_secs(60), producer: ProducerConfig::default() }
    }
}

/// Somebody newer uses this transactional id. Stop: whatever this process does, it does twice.
///
/// ```no_run
/// # async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::TransactionError;
/// if let Err(TransactionError::Fenced(_)) = transaction.commit().await {
///     std::process::exit(1);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[error("another producer has taken over this transactional id: this producer is fenced and must stop")]
pub struct Fenced(#[source] pub Error);

/// Nothing of this transaction counts. Begin again from the committed positions.
///
/// ```no_run
/// # async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::TransactionError;
/// let do_it_again = matches!(transaction.commit().await, Err(TransactionError::Aborted(_)));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[error("the transaction was aborted: begin a new transaction from the committed offsets")]
pub struct Aborted(#[source] pub Error);

/// The commit was sent and no answer came: it may count or not. The next [`Transactional::begin`] asks again. Or make a new
/// [`Transactional`] of the same id, which waits until that is decided, and go on from the committed positions.
///
/// ```no_run
/// # async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::TransactionError;
/// let ask_the_next_begin = matches!(transaction.commit().await, Err(TransactionError::Undecided(_)));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "the result of the commit is unknown: begin the next transaction, which checks the result again, or create a new producer \
     with the same transactional id, which waits for the result; then continue from the committed offsets"
)]
pub struct Undecided(#[source] pub Error);

/// The transaction before counts, which nobody had heard yet: its commit was given up, or was not answered. Go on with what comes
/// after it; the next [`Transactional::begin`] begins.
///
/// ```no_run
/// # async fn example(mut transactional: semel_client::Transactional) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::TransactionError;
/// let the_last_one_counts = matches!(transactional.begin().await, Err(TransactionError::Committed(_)));
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the previous transaction was committed, although its response was lost: do not repeat it, and begin the next transaction again"
)]
pub struct Committed;

/// The cluster can't run a transaction just now, and nothing of this one counts. What is open is to be aborted, or dropped; then
/// begin again, as often as it takes.
///
/// ```no_run
/// # async fn example(mut transactional: semel_client::Transactional) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::TransactionError;
/// let wait_a_while = matches!(transactional.begin().await, Err(TransactionError::Unavailable(_)));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "the cluster is temporarily unable to run the transaction, and nothing was committed: begin it again later"
)]
pub struct Unavailable(#[source] pub Error);

/// Trying again won't help: the cause says what to change.
///
/// ```no_run
/// # async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::{Fatal, TransactionError};
/// if let Err(TransactionError::Fatal(Fatal(cause))) = transaction.commit().await {
///     println!("to be mended: {cause}");
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[error("the transaction failed, and the error is not retriable")]
pub struct Fatal(#[source] pub Error);

/// Why a transaction did not go through, by what to do about it.
///
/// ```
/// use semel_client::TransactionError;
///
/// fn again(error: &TransactionError) -> bool {
///     match error {
///         TransactionError::Aborted(_) | TransactionError::Unavailable(_) => true,
///         // The transaction before is done, and this one has not begun.
///         TransactionError::Committed(_) => false,
///         TransactionError::Fenced(_) | TransactionError::Undecided(_) | TransactionError::Fatal(_) => false,
///     }
/// }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransactionError {
    /// Stop.
    #[error(transparent)]
    Fenced(#[from] Fenced),
    /// Begin again.
    #[error(transparent)]
    Aborted(#[from] Aborted),
    /// Find out first.
    #[error(transparent)]
    Undecided(#[from] Undecided),
    /// Don't do it again.
    #[error(transparent)]
    Committed(#[from] Committed),
    /// Wait, and begin again.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// Change something.
    #[error(transparent)]
    Fatal(#[from] Fatal),
}

/// The member of a consumer group whose progress a transaction commits: a member that has lost its partitions is refused
/// (KIP-447).
///
/// ```
/// use semel_client::GroupMetadata;
///
/// // A consumer that assigns its partitions itself has a group, and is no member of it.
/// let group = GroupMetadata::from("billing");
/// assert_eq!((group.member_id.as_str(), group.member_epoch), ("", -1));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    /// The group's name.
    pub group_id: String,
    /// Empty: no member.
    pub member_id: String,
    /// The member's epoch, or the generation of the classic protocol; -1: no member.
    pub member_epoch: i32,
    /// Of a static member (`group.instance.id`).
    pub instance_id: Option<String>,
}

impl From<&str> for GroupMetadata {
    fn from(group_id: &str) -> Self {
        Self { group_id: group_id.to_owned(), member_id: String::new(), member_epoch: -1, instance_id: None }
    }
}

impl From<&String> for GroupMetadata {
    fn from(group_id: &String) -> Self {
        group_id.as_str().into()
    }
}

/// A producer that writes in transactions, one at a time, under a transactional id that no other live producer has.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
/// use semel_client::{ProducerRecord, TransactionError, TransactionalConfig};
///
/// let mut producer = cluster.transactional("billing-1", TransactionalConfig::default()).await?;
/// loop {
///     let transaction = producer.begin().await?;
///     transaction.send(ProducerRecord::to("invoices").key("customer-7").value("12")).await?;
///     transaction.send(ProducerRecord::to("ledger").key("customer-7").value("-12")).await?;
///     match transaction.commit().await {
///         Ok(()) => break,
///         Err(TransactionError::Aborted(_)) => {}
///         Err(error) => return Err(error.into()),
///     }
/// }
/// # Ok(())
/// # }
/// ```
///
/// Whoever gives a commit up, as by a timeout, hears from the next [`begin`](Self::begin) whether it counts:
///
/// ```no_run
/// # async fn example(mut producer: semel_client::Transactional) -> Result<(), Box<dyn std::error::Error>> {
/// use semel_client::{ProducerRecord, TransactionError};
///
/// let mut invoice = 1;
/// while invoice < 10 {
///     let transaction = match producer.begin().await {
///         Ok(transaction) => transaction,
///         Err(TransactionError::Committed(_)) => {
///             invoice += 1;
///             continue;
///         }
///         Err(error) => return Err(error.into()),
///     };
///     transaction.send(ProducerRecord::to("invoices").value(&invoice.to_string())).await?;
///     match tokio::time::timeout(std::time::Duration::from_secs(5), transaction.commit()).await {
///         Ok(committed) => committed?,
///         // Not known yet.
///         Err(_) => continue,
///     }
///     invoice += 1;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Transactional {
    /// Ends transactions, also that of a dropped future.
    runtime: Handle,
    coordinator: Coordinator,
    timeout: Duration,
    producer: Producer,
    identity: Identity,
    /// Something was handed over that no commit or abort has ended.
    open: AtomicBool,
    ending: Option<Ending>,
    /// Nobody answered the last commit.
    is_undecided: bool,
}

/// The end of a transaction, asked for in a task of its own: whoever waits for it may stop, and it is found out all the same.
#[derive(Debug)]
struct Ending {
    commit: bool,
    task: JoinHandle<Ended>,
}

/// How a transaction ended, and who its producer is from now on; `None`: something may still be open.
type Ended = (Result<(), TransactionError>, Option<Identity>);

/// An open transaction. Dropping it aborts it.
///
/// ```no_run
/// # async fn example(mut transactional: semel_client::Transactional) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::ProducerRecord;
/// let transaction = transactional.begin().await?;
/// transaction.send(ProducerRecord::to("invoices").value("12")).await?; // an error here aborts it
/// transaction.commit().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "a transaction takes effect only when it is committed"]
pub struct Transaction<'a> {
    producer: &'a mut Transactional,
    /// By group.
    offsets: BTreeMap<String, (GroupMetadata, Vec<GroupPosition>)>,
    ended: bool,
}

impl Cluster {
    /// Takes a transactional id over: earlier producers of that id are fenced, and what they had open is ended first.
    /// Must be called within a tokio runtime.
    ///
    /// Errors: [`TransactionError::Unavailable`] if nobody served the id within
    /// [`operation_timeout`](crate::Config::operation_timeout); [`TransactionError::Fatal`], for instance with
    /// `INVALID_TRANSACTION_TIMEOUT`.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), semel_client::TransactionError> {
    /// let producer = cluster.transactional("billing-1", semel_client::TransactionalConfig::default()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn transactional(
        &self,
        transactional_id: &str,
        config: TransactionalConfig,
    ) -> Result<Transactional, TransactionError> {
        self.transactional_boxed(transactional_id, config).await
    }

    fn transactional_boxed<'a>(
        &'a self,
        transactional_id: &'a str,
        config: TransactionalConfig,
    ) -> BoxFuture<'a, Result<Transactional, TransactionError>> {
        Box::pin(async move {
            let coordinator = Coordinator::new(self, CoordinatorType::Transaction, transactional_id);
            let TransactionalConfig { timeout, producer } = config;
            let identity =
                init(&coordinator, timeout, None).await.map_err(|error| told(Step::Begin, error))?;
            let delivery_timeout = producer.delivery_timeout.min(timeout);
            // What fails is sent again with its whole transaction, so nobody else keeps it.
            let producer = ProducerConfig {
                acks: Acks::All,
                delivery_timeout,
                dead_letter_topic: None,
                failure_log: None,
                ..producer
            };
            let producer = Producer::start(self.clone(), producer, identity, transactional_id.to_owned());
            Ok(Transactional {
                runtime: Handle::current(),
                coordinator,
                timeout,
                producer,
                identity,
                open: AtomicBool::new(false),
                ending: None,
                is_undecided: false,
            })
        })
    }

    /// Every transactional id that is known, by name.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let slow = cluster.list_transactions(std::time::Duration::from_secs(60)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn list_transactions(
        &self,
        open_for: Duration,
    ) -> Result<Vec<v1::list_transactions_response::Transaction>, Error> {
        self.list_transactions_boxed(open_for).await
    }

    fn list_transactions_boxed(
        &self,
        open_for: Duration,
    ) -> BoxFuture<'_, Result<Vec<v1::list_transactions_response::Transaction>, Error>> {
        Box::pin(async move {
            let open_for_ms = i64::try_from(open_for.as_millis()).unwrap_or(i64::MAX);
            let answers = self
                .every_coordinator("list transactions", CoordinatorType::Transaction, |channel| async move {
                    let request = v1::ListTransactionsRequest { states: Vec::new(), open_for_ms };
                    transactions(channel).list_transactions(request).await
                })
                .await?;
            let mut all: Vec<_> = answers.into_iter().flat_map(|answer| answer.transactions).collect();
            all.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
            Ok(all)
        })
    }

    /// What a transactional id is doing. Errors: `TRANSACTIONAL_ID_NOT_FOUND`.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// println!("{:?}", cluster.describe_transaction("billing-1").await?);
    /// # Ok(()) }
    /// ```
    pub async fn describe_transaction(
        &self,
        transactional_id: &str,
    ) -> Result<v1::DescribeTransactionResponse, Error> {
        let request = &v1::DescribeTransactionRequest { transactional_id: transactional_id.to_owned() };
        Coordinator::new(self, CoordinatorType::Transaction, transactional_id)
            .call(&format!("describe transaction {transactional_id}"), Safety::Read, |channel| async move {
                transactions(channel).describe_transaction(request.clone()).await
            })
            .await
    }

    /// Aborts what a transactional id has open and fences its producer: for an operator. Whether there was anything.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let was_open = cluster.abort_transaction("billing-1").await?;
    /// # Ok(()) }
    /// ```
    pub async fn abort_transaction(&self, transactional_id: &str) -> Result<bool, Error> {
        self.abort_transaction_boxed(transactional_id).await
    }

    fn abort_transaction_boxed<'a>(
        &'a self,
        transactional_id: &'a str,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let request = &v1::AbortRequest { transactional_id: transactional_id.to_owned() };
            let answer = Coordinator::new(self, CoordinatorType::Transaction, transactional_id)
                .call(
                    &format!("abort transaction {transactional_id}"),
                    Safety::Repeatable,
                    |channel| async move {
                        let answer = transactions(channel).abort(request.clone()).await?;
                        match answer.get_ref().error.clone() {
                            Some(error) => Err(error.into_status()),
                            None => Ok(answer),
                        }
                    },
                )
                .await?;
            Ok(answer.aborted)
        })
    }
}

impl Transactional {
    /// Begins a transaction. Costs nothing unless the last one was dropped or failed: then that one is ended first.
    ///
    /// Errors: if nobody has heard yet what became of the last commit, as its future was dropped or it was
    /// [`Undecided`](TransactionError::Undecided): [`TransactionError::Committed`] if it counts, and `Undecided` if nobody
    /// answers that either. If this begins a transaction, it does not count. Otherwise [`TransactionError::Fenced`],
    /// [`TransactionError::Unavailable`], [`TransactionError::Fatal`].
    ///
    /// ```no_run
    /// # async fn example(mut producer: semel_client::Transactional) -> Result<(), semel_client::TransactionError> {
    /// let transaction = producer.begin().await?;
    /// transaction.commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn begin(&mut self) -> Result<Transaction<'_>, TransactionError> {
        if self.is_undecided && self.ending.is_none() {
            // The same question gets the same answer, and a commit that had not arrived is made now.
            self.end(true);
        }
        let is_news = self.ending.as_ref().is_some_and(|ending| ending.commit);
        match self.ended().await {
            Ok(()) if is_news => return Err(Committed.into()),
            // An abort that failed is made up for below.
            Ok(()) | Err(TransactionError::Aborted(_)) => {}
            Err(error) if is_news => return Err(error),
            Err(_) => {}
        }
        if *self.open.get_mut() {
            self.recover().await?;
        }
        self.producer.inner().begin(self.identity);
        Ok(Transaction { producer: self, offsets: BTreeMap::new(), ended: false })
    }

    /// Gets a fresh epoch, which ends whatever is open; refused if somebody newer has the id (KIP-360).
    async fn recover(&mut self) -> Result<(), TransactionError> {
        self.producer.inner().abort(Reason::Aborted);
        let identity = init(&self.coordinator, self.timeout, Some(self.identity)).await;
        self.go_on_as(identity.map_err(|error| told(Step::Begin, error))?);
        Ok(())
    }

    /// Nothing is open under this identity.
    fn go_on_as(&mut self, identity: Identity) {
        self.identity = identity;
        self.open = AtomicBool::new(false);
    }

    /// Has the open transaction ended.
    fn end(&mut self, commit: bool) {
        let is_undecided = std::mem::take(&mut self.is_undecided);
        let task = end(self.coordinator.clone(), self.timeout, self.identity, commit, is_undecided);
        self.ending = Some(Ending { commit, task: self.runtime.spawn(task) });
    }

    /// Waits for the end that was asked for, if one was. Whoever stops waiting finds it again.
    async fn ended(&mut self) -> Result<(), TransactionError> {
        let Some(Ending { commit, task }) = &mut self.ending else { return Ok(()) };
        let commit = *commit;
        // The task does not panic: it ended with its runtime.
        let (result, identity) = task.await.unwrap_or_else(|_| (Err(Undecided(Error::Closed).into()), None));
        self.ending = None;
        self.is_undecided = commit && matches!(result, Err(TransactionError::Undecided(_)));
        if let Some(identity) = identity {
            self.go_on_as(identity);
        }
        result
    }

    /// Says why a transaction can't be committed. If the coordinator does not take its producer any more, it is asked why.
    async fn failed(&mut self, error: Error) -> TransactionError {
        match told(Step::Work, error) {
            TransactionError::Fenced(Fenced(error)) => {
                let (why, identity) = fenced(&self.coordinator, self.timeout, self.identity, error).await;
                if let Some(identity) = identity {
                    self.producer.inner().abort(Reason::Aborted);
                    self.go_on_as(identity);
                }
                why
            }
            error => error,
        }
    }
}

impl Transaction<'_> {
    /// Adds a record, as [`Producer::send`] does; whether it arrived, the commit says.
    ///
    /// Errors: [`TransactionError::Fatal`] if there is no such topic or partition, or an earlier record was refused for good;
    /// [`TransactionError::Unavailable`] if the topic could not be looked up, or there was no room in time;
    /// [`TransactionError::Aborted`] if an earlier record failed.
    ///
    /// ```no_run
    /// # async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), semel_client::TransactionError> {
    /// transaction.send(semel_client::ProducerRecord::to("invoices").value("12")).await?;
    /// transaction.commit().await
    /// # }
    /// ```
    pub async fn send(&self, record: ProducerRecord<'_>) -> Result<(), TransactionError> {
        self.send_with_receipt(record).await.map(drop)
    }

    /// [`send`](Self::send) for a caller that wants the record's offset. The receipt resolves when the record is stored; it counts
    /// only once the transaction is committed.
    ///
    /// ```no_run
    /// # async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), Box<dyn std::error::Error>> {
    /// let receipt = transaction.send_with_receipt(semel_client::ProducerRecord::to("invoices").value("12")).await?;
    /// transaction.commit().await?;
    /// println!("stored at {:?}", receipt.await?.offset);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn send_with_receipt(&self, record: ProducerRecord<'_>) -> Result<Receipt, TransactionError> {
        self.producer.open.store(true, Ordering::Relaxed);
        self.producer.producer.send(record).await.map_err(not_sent)
    }

    /// [`Producer::send_once`] in this transaction. An abort frees the key; a key that is refused fails the transaction.
    ///
    /// ```no_run
    /// # async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), Box<dyn std::error::Error>> {
    /// let receipt = transaction.send_once("order-123", semel_client::ProducerRecord::to("orders").value("paid")).await?;
    /// transaction.commit().await?;
    /// let was_sent_before = receipt.confirmation().await?.is_duplicate;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn send_once(
        &self,
        idempotency_key: impl AsRef<[u8]>,
        record: ProducerRecord<'_>,
    ) -> Result<Receipt, TransactionError> {
        self.producer.open.store(true, Ordering::Relaxed);
        self.producer.producer.send_once(idempotency_key, record).await.map_err(not_sent)
    }

    /// Commits how far a group has come together with the records: with the input's positions here, the output and the
    /// progress count at one moment. A group's name will do for a consumer that is no member.
    ///
    /// ```no_run
    /// # async fn example(mut transaction: semel_client::Transaction<'_>) -> Result<(), semel_client::TransactionError> {
    /// use semel_client::{GroupPosition, Offset, PartitionIndex};
    ///
    /// transaction.send_offsets("billing", [GroupPosition::new("orders", PartitionIndex(0), Offset(42))]);
    /// transaction.commit().await
    /// # }
    /// ```
    pub fn send_offsets(
        &mut self,
        group: impl Into<GroupMetadata>,
        positions: impl IntoIterator<Item = GroupPosition>,
    ) {
        let group = group.into();
        let entry = self.offsets.entry(group.group_id.clone());
        let (metadata, all) = entry.or_insert_with(|| (group.clone(), Vec::new()));
        // The member may have got a newer epoch meanwhile.
        *metadata = group;
        all.extend(positions);
    }

    /// Makes everything count, or nothing. When this returns `Ok` the transaction is decided, on stable storage; readers
    /// with read_committed see it a moment later.
    ///
    /// If the future is dropped, as by a timeout, the transaction may count all the same: the next [`Transactional::begin`] says
    /// whether it does.
    ///
    /// Errors: [`TransactionError`], all but `Committed`.
    ///
    /// ```no_run
    /// # async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), semel_client::TransactionError> {
    /// transaction.commit().await
    /// # }
    /// ```
    pub async fn commit(mut self) -> Result<(), TransactionError> {
        if let Err(error) = self.prepare().await {
            return Err(self.producer.failed(error).await);
        }
        // From here on the coordinator decides; what goes wrong is for the next `begin` to clear up.
        self.ended = true;
        if !*self.producer.open.get_mut() {
            return Ok(());
        }
        self.producer.end(true);
        self.producer.ended().await
    }

    /// Has everything there that is to count.
    async fn prepare(&mut self) -> Result<(), Error> {
        let inner = self.producer.producer.inner();
        inner.flush().await?;
        match inner.doom() {
            Some(error) => Err(error),
            None => self.commit_offsets().await,
        }
    }

    /// Makes nothing of it count.
    ///
    /// ```no_run
    /// # async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), semel_client::TransactionError> {
    /// transaction.abort().await
    /// # }
    /// ```
    pub async fn abort(mut self) -> Result<(), TransactionError> {
        self.ended = true;
        if *self.producer.open.get_mut() {
            self.producer.producer.inner().abort(Reason::Aborted);
            self.producer.end(false);
            // Whatever goes wrong, a fresh epoch ends it too.
            let _ = self.producer.ended().await;
            if *self.producer.open.get_mut() {
                self.producer.recover().await?;
            }
        }
        Ok(())
    }

    async fn commit_offsets(&mut self) -> Result<(), Error> {
        for (group_id, (group, positions)) in std::mem::take(&mut self.offsets) {
            if positions.is_empty() {
                continue;
            }
            self.producer.open = AtomicBool::new(true);
            let identity = producer(self.producer.identity);
            let id = self.producer.coordinator.key().to_owned();
            let request = &v1::AddGroupRequest {
                transactional_id: id.clone(),
                producer: Some(identity),
                group_id: group_id.clone(),
            };
            let doing = format!("add group {group_id} to transaction {id}");
            self.producer
                .coordinator
                .call(&doing, Safety::Repeatable, |channel| async move {
                    transactions(channel).add_group(request.clone()).await
                })
                .await?;
            let request = &v1::CommitOffsetsRequest {
                forward_only: false,
                group_id: group_id.clone(),
                member_id: group.member_id,
                member_epoch: group.member_epoch,
                instance_id: group.instance_id,
                offsets: positions.iter().map(GroupPosition::to_proto).collect(),
                transaction: Some(v1::TransactionalProducer {
                    transactional_id: id,
                    producer: Some(identity),
                }),
            };
            let cluster = self.producer.coordinator.cluster();
            let doing = format!("commit offsets of group {group_id} in a transaction");
            let answer = Coordinator::new(cluster, CoordinatorType::Group, &group_id)
                .call(&doing, Safety::Repeatable, |channel| async move {
                    groups(channel).commit_offsets(request.clone()).await
                })
                .await?;
            if let Some(error) = answer.failed.into_iter().find_map(|one| one.error) {
                return Err(Failed::answered("its coordinator", error).into_error(&doing, 1, false));
            }
        }
        Ok(())
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if self.ended || !*self.producer.open.get_mut() {
            return;
        }
        self.producer.producer.inner().abort(Reason::Aborted);
        self.producer.end(false);
    }
}

/// Ends a transaction, and finds out what became of it. `is_undecided`: an earlier attempt may have ended it.
async fn end(
    coordinator: Coordinator,
    timeout: Duration,
    ours: Identity,
    commit: bool,
    is_undecided: bool,
) -> Ended {
    match ask_for_end(&coordinator, ours, commit).await {
        Ok(identity) => (Ok(()), Some(identity)),
        Err(error) => match verdict(Step::Commit, error, is_undecided) {
            TransactionError::Fenced(Fenced(error)) => {
                let (why, identity) = fenced(&coordinator, timeout, ours, error).await;
                (Err(why), identity)
            }
            error => (Err(error), None),
        },
    }
}

/// The coordinator does not take this producer any more: because of a newer one of its id, or because its transaction was open for
/// too long. Who may go on as who it was has no successor. What to say of the transaction, and who the producer is from now on.
async fn fenced(
    coordinator: &Coordinator,
    timeout: Duration,
    ours: Identity,
    error: Error,
) -> (TransactionError, Option<Identity>) {
    match init(coordinator, timeout, Some(ours)).await {
        Ok(identity) => (Aborted(error).into(), Some(identity)),
        Err(later) => match told(Step::Begin, later) {
            fenced @ TransactionError::Fenced(_) => (fenced, None),
            // The next `begin` finds out.
            _ if error.is_uncertain() => (Undecided(error).into(), None),
            _ => (Aborted(error).into(), None),
        },
    }
}

/// Ends a transaction; the identity for the next one.
async fn ask_for_end(coordinator: &Coordinator, ours: Identity, commit: bool) -> Result<Identity, Error> {
    let id = coordinator.key();
    let request = &v1::EndRequest { transactional_id: id.to_owned(), producer: Some(producer(ours)), commit };
    let doing = format!("{} transaction {id}", if commit { "commit" } else { "abort" });
    let answer = coordinator
        .call(&doing, Safety::Repeatable, |channel| async move {
            transactions(channel).end(request.clone()).await
        })
        .await?;
    identity(id, answer.producer)
}

/// What an error means at a step, by the core's verdict.
/// What it means to its transaction that a record was not taken.
pub(crate) fn not_sent(error: Error) -> TransactionError {
    let step = if matches!(error, Error::Undelivered(_)) { Step::Work } else { Step::Send };
    match told(step, error) {
        // If somebody newer has the id, the next `begin` says so.
        TransactionError::Fenced(Fenced(error)) => Aborted(error).into(),
        error => error,
    }
}

fn told(step: Step, error: Error) -> TransactionError {
    verdict(step, error, false)
}

fn verdict(step: Step, error: Error, is_undecided: bool) -> TransactionError {
    let is_retriable = match &error {
        // What was given up for another reason than a refusal may go through the next time.
        Error::Undelivered(undelivered) => undelivered.reason != Reason::Refused,
        Error::BufferFull { .. } => true,
        _ => error.is_retriable(),
    };
    let code = error.kafka().and_then(|cause| i16::try_from(cause.code).ok()).unwrap_or_default();
    let is_uncertain = is_undecided || error.is_uncertain();
    match (core::Failed { code, is_retriable, is_uncertain }).at(step) {
        Verdict::Aborted => Aborted(error).into(),
        Verdict::Fenced => Fenced(error).into(),
        Verdict::Undecided => Undecided(error).into(),
        Verdict::Unavailable => Unavailable(error).into(),
        Verdict::Fatal => Fatal(error).into(),
    }
}

async fn init(
    coordinator: &Coordinator,
    timeout: Duration,
    known: Option<Identity>,
) -> Result<Identity, Error> {
    let request = &v1::InitRequest {
        transactional_id: coordinator.key().to_owned(),
        timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
        producer: known.map(producer),
    };
    let doing = format!("initialize transactional id {}", coordinator.key());
    let answer = coordinator
        .call(&doing, Safety::Repeatable, |channel| async move {
            transactions(channel).init(request.clone()).await
        })
        .await?;
    identity(coordinator.key(), answer.producer)
}

fn producer(identity: Identity) -> v1::Producer {
    v1::Producer { producer_id: identity.id.get(), producer_epoch: identity.epoch.get().into() }
}

fn identity(transactional_id: &str, given: Option<v1::Producer>) -> Result<Identity, Error> {
    let epoch = given.and_then(|given| i16::try_from(given.producer_epoch).ok());
    match (given, epoch) {
        (Some(given), Some(epoch)) if given.producer_id >= 0 && epoch >= 0 => {
            Ok(Identity { id: ProducerId(given.producer_id), epoch: ProducerEpoch(epoch) })
        }
        _ => {
            let text =
                format!("the coordinator of {transactional_id} returned an invalid producer {given:?}");
            let error = v1::Error::new(ErrorCode::UnknownServerError, text);
            Err(Failed::answered("its coordinator", error).into_error("read a producer's identity", 1, false))
        }
    }
}
