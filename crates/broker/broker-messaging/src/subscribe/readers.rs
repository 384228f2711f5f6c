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
use semel_model::TopicPartition;
use semel_proto::v1::Error;

use super::{
    fetcher::are_large_records_awaited,
    member::Member,
    reader::{Page, Reader, Source},
};

/// How long a page may wait for its caller while the broker is short of memory.
const PAGE_AGE_MAX: Duration = Duration::from_secs(1);

/// Each partition that is read fetches, has a page, or has given its page up.
pub(crate) struct Readers {
    member: Arc<Member>,
    source: Arc<Source>,
    fetches: FuturesUnordered<Abortable<BoxFuture<'static, Result<Page, Error>>>>,
    aborts: BTreeMap<TopicPartition, AbortHandle>,
    pages: VecDeque<Page>,
    /// They fetch again only when the caller takes records.
    shed: Vec<Reader>,
}

impl Readers {
    pub(super) fn new(member: Arc<Member>) -> Self {
        Self {
            source: Arc::new(Source::new(member.clone())),
            member,
            fetches: FuturesUnordered::new(),
            aborts: BTreeMap::new(),
            pages: VecDeque::new(),
            shed: Vec::new(),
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
        self.shed.retain(|reader| reader.partition != partition);
    }

    fn resume(&mut self, reader: Reader) {
        let (handle, registration) = AbortHandle::new_pair();
        self.aborts.insert(reader.partition, handle);
        self.fetches.push(Abortable::new(reader.next_page().boxed(), registration));
    }

    /// Waits for one more page, which must then be [kept](Self::keep). Safe to cancel.
    pub(super) async fn fetch(&mut self) -> Result<Page, Error> {
        while let Some(fetched) = self.fetches.next().await {
            if let Ok(page) = fetched {
                return page;
            }
        }
        std::future::pending().await
    }

    /// Queues a page, or fetches the next one if it is empty.
    pub(super) fn keep(&mut self, page: Page) {
        if page.records.is_empty() { self.resume(page.into_reader()) } else { self.pages.push_back(page) }
    }

    pub(super) fn has_records(&self) -> bool {
        !self.pages.is_empty() || !self.shed.is_empty()
    }

    /// Offers each page once, until `take` returns false. The next call goes on from there.
    pub(super) fn take_turns(&mut self, mut take: impl FnMut(&mut Page) -> bool) {
        std::mem::take(&mut self.shed).into_iter().for_each(|reader| self.resume(reader));
        for _ in 0..self.pages.len() {
            let Some(mut page) = self.pages.pop_front() else { break };
            let wants_more = take(&mut page);
            self.keep(page);
            if !wants_more {
                break;
            }
        }
    }

    /// Gives old pages up if the user is short of memory, so that its slow callers do not starve its others.
    pub(super) fn shed(&mut self) {
        let call = &self.member.call;
        if self.pages.is_empty() || !(call.read_ahead().is_exhausted() || are_large_records_awaited(call)) {
            return;
        }
        for page in std::mem::take(&mut self.pages) {
            if page.fetched_at.elapsed() < PAGE_AGE_MAX {
                self.pages.push_back(page);
            } else {
                self.shed.push(page.into_reader());
            }
        }
    }
}
