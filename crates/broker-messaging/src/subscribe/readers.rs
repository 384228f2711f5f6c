//! The readers of one stream's partitions, and the pages that they have fetched.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{AbortHandle, Abortable, BoxFuture},
    stream::FuturesUnordered,
};
use prost::Message as _;
use semel_model::{Offset, TopicPartition};
use semel_proto::v1::{self, Error};

use super::{
    ledger::Ledger,
    member::Member,
    reader::{Page, Reader, Source},
};

/// Bytes of records in one response, unless a single one has more: well within the 4 MiB that gRPC clients take by default.
const RESPONSE_BYTES: usize = 1 << 20;
/// How long a page may wait for its caller while the broker is short of memory.
const PAGE_AGE_MAX: Duration = Duration::from_secs(1);

/// Each partition that is read either fetches or has a page.
pub(super) struct Readers {
    member: Arc<Member>,
    source: Arc<Source>,
    fetches: FuturesUnordered<Abortable<BoxFuture<'static, Result<Page, Error>>>>,
    aborts: BTreeMap<TopicPartition, AbortHandle>,
    pages: VecDeque<Page>,
}

impl Readers {
    pub(super) fn new(member: Arc<Member>) -> Self {
        Self {
            source: Arc::new(Source::new(member.clone())),
            member,
            fetches: FuturesUnordered::new(),
            aborts: BTreeMap::new(),
            pages: VecDeque::new(),
        }
    }

    pub(super) fn add(&mut self, partition: TopicPartition) {
        self.resume(Reader::new(self.source.clone(), partition));
    }

    pub(super) fn remove(&mut self, partition: TopicPartition) {
        if let Some(fetch) = self.aborts.remove(&partition) {
            fetch.abort();
        }
        self.pages.retain(|page| page.reader.partition != partition);
    }

    fn resume(&mut self, reader: Reader) {
        let (handle, registration) = AbortHandle::new_pair();
        self.aborts.insert(reader.partition, handle);
        self.fetches.push(Abortable::new(reader.next_page().boxed(), registration));
    }

    /// Waits for one more page. Safe to cancel.
    pub(super) async fn fetch(&mut self, ledger: &mut Ledger) -> Result<(), Error> {
        while let Some(fetched) = self.fetches.next().await {
            if let Ok(page) = fetched {
                let page = page?;
                if page.records.is_empty() {
                    ledger.pass(page.reader.partition, page.position());
                    self.resume(page.into_reader());
                } else {
                    self.pages.push_back(page);
                }
                return Ok(());
            }
        }
        std::future::pending().await
    }

    pub(super) fn has_records(&self) -> bool {
        !self.pages.is_empty()
    }

    /// The records of one response, as far as there is credit. Partitions take turns.
    pub(super) fn deliver(&mut self, ledger: &mut Ledger) -> Vec<v1::ReceivedRecord> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while ledger.credit() > 0
            && let Some(mut page) = self.pages.pop_front()
        {
            let partition = page.reader.partition;
            while ledger.credit() > 0
                && let Some(record) = page
                    .records
                    .pop_front_if(|next| records.is_empty() || bytes + next.encoded_len() <= RESPONSE_BYTES)
            {
                let offset = Offset(record.offset);
                ledger.deliver(partition, offset, page.position());
                let record = v1::ReceivedRecord {
                    position: Some(self.member.subscription.position(partition, offset)),
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                    timestamp_ms: record.timestamp_ms.unwrap_or(-1),
                };
                bytes += record.encoded_len();
                records.push(record);
            }
            if !page.records.is_empty() {
                self.pages.push_back(page);
                break;
            }
            self.resume(page.into_reader());
        }
        records
    }

    /// Gives old pages up if the user is short of memory, so that its slow callers do not starve its others.
    pub(super) fn shed(&mut self) {
        if !self.member.call.read_ahead().is_exhausted() {
            return;
        }
        for page in std::mem::take(&mut self.pages) {
            if page.fetched_at.elapsed() < PAGE_AGE_MAX {
                self.pages.push_back(page);
            } else {
                self.resume(page.into_reader());
            }
        }
    }
}
