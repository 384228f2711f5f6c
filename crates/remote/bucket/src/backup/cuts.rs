//! Finding cuts by their names, which sort by number, without a listing of all of them.

use futures::future::BoxFuture;
use semel_object_storage::cut::CUTS;

use crate::{
    Bucket, PAGE_LEN,
    backup::{CutName, Error},
};

/// Consecutive cuts, complete or not, oldest first.
pub(crate) struct CutPage {
    pub(crate) cuts: Vec<CutName>,
    /// The key after which the next page begins.
    pub(crate) next: Option<String>,
}

/// Goes through the cuts, complete or not, from the newest.
#[derive(Debug)]
pub struct NewestFirst<'a> {
    bucket: &'a Bucket,
    listed: Vec<CutName>,
    /// The cuts below this number have not been listed.
    below: u64,
}

impl CutPage {
    pub(crate) async fn after(bucket: &Bucket, key: &str) -> Result<Self, Error> {
        let mut listed = bucket.list_page(CUTS, key).await?;
        let mut cuts: Vec<_> = listed.iter().filter_map(|one| CutName::parse(&one.key)).collect();
        cuts.sort_unstable();
        let is_full = listed.len() == PAGE_LEN;
        Ok(Self { cuts, next: listed.pop().filter(|_| is_full).map(|last| last.key) })
    }

    pub(crate) async fn from(bucket: &Bucket, number: u64) -> Result<Self, Error> {
        Self::after(bucket, &if number == 0 { String::new() } else { format!("{CUTS}{number:012}") }).await
    }
}

impl<'a> NewestFirst<'a> {
    /// The search begins at the number `hint`. Its requests grow with the logarithm of the distance from there.
    pub fn new(bucket: &'a Bucket, hint: u64) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let (mut from, mut low, mut high, mut step) = (hint, 0, None, PAGE_LEN as u64 / 2);
            loop {
                let CutPage { cuts, next } = CutPage::from(bucket, from).await?;
                match cuts.last() {
                    None if from > low => high = Some(from),
                    Some(last) if next.is_some() && last.number > from => low = last.number,
                    _ => return Ok(Self { bucket, below: from, listed: cuts }),
                }
                (high, step) = (high.filter(|high| *high > low), step.saturating_mul(2));
                from = high.map_or(low.saturating_add(step), |high| low.midpoint(high));
            }
        })
    }

    /// The next one that `is_wanted`.
    pub async fn find(&mut self, is_wanted: impl Fn(&CutName) -> bool) -> Result<Option<CutName>, Error> {
        loop {
            while let Some(cut) = self.listed.pop() {
                if is_wanted(&cut) {
                    return Ok(Some(cut));
                }
            }
            let (below, mut span) = (self.below, PAGE_LEN as u64 * 9 / 10);
            if below == 0 {
                return Ok(None);
            }
            while self.listed.is_empty() && self.below > 0 {
                (self.below, span) = (below.saturating_sub(span), span.saturating_mul(2));
                self.listed = between(self.bucket, self.below, below).await?;
            }
        }
    }
}

fn between(bucket: &Bucket, from: u64, below: u64) -> BoxFuture<'_, Result<Vec<CutName>, Error>> {
    Box::pin(async move {
        let (mut page, mut found) = (CutPage::from(bucket, from).await?, Vec::new());
        loop {
            found.extend(page.cuts.iter().filter(|cut| cut.number < below));
            match page.next.filter(|_| page.cuts.last().is_none_or(|last| last.number < below)) {
                Some(key) => page = CutPage::after(bucket, &key).await?,
                None => return Ok(found),
            }
        }
    })
}

/// All cuts that can be restored, oldest first.
pub async fn list_cuts(bucket: &Bucket) -> Result<Vec<CutName>, Error> {
    let mut names = between(bucket, 0, u64::MAX).await?;
    names.retain(|name| name.is_complete);
    Ok(names)
}

/// The cut with this number that can be restored.
pub async fn numbered_cut(bucket: &Bucket, number: u64) -> Result<Option<CutName>, Error> {
    Ok(between(bucket, number, number.saturating_add(1)).await?.into_iter().rfind(|cut| cut.is_complete))
}

/// The oldest cut that can be restored.
pub fn oldest_cut(bucket: &Bucket) -> BoxFuture<'_, Result<Option<CutName>, Error>> {
    Box::pin(async move {
        let mut page = CutPage::from(bucket, 0).await?;
        loop {
            match (page.cuts.iter().find(|cut| cut.is_complete), &page.next) {
                (None, Some(key)) => page = CutPage::after(bucket, key).await?,
                (found, _) => return Ok(found.copied()),
            }
        }
    })
}
