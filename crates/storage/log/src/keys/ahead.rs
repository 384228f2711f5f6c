//! Loops over memory that is not in the processor's cache.

/// About as many cache misses as a core can wait for at a time.
const DISTANCE: usize = 32;

/// `items`, each of which was given to `prefetch` some steps before it comes.
#[inline]
pub(super) fn prefetched<I: Iterator + Clone>(
    items: I,
    mut prefetch: impl FnMut(I::Item),
) -> impl Iterator<Item = I::Item> {
    let mut ahead = items.clone();
    ahead.by_ref().take(DISTANCE).for_each(&mut prefetch);
    items.inspect(move |_| ahead.next().into_iter().for_each(&mut prefetch))
}
