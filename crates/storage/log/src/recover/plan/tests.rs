//! Each row gives what was found, and the steps that follow from it.

use semel_model::ProducerId;

use super::{Step::*, *};
use crate::{
    AbortedTransaction,
    names::{LOG, segment_file},
    recover::{
        OpenOptions,
        gather::{AbortEvidence, HeadSeals, Listing, SegmentScan},
    },
    seal::Digest,
    tests::{clean, unclean},
};

/// The seal of the segment with offsets 0 to 9, whose batches have the digest 7.
const SEAL: &str = "semel-seal-0-10-100-0000000000000007-0000000000000000-10";

/// A directory with segments of 100 bytes.
fn listing(bases: &[i64], names: &[&str]) -> Listing {
    Listing {
        names: names.iter().map(ToString::to_string).collect(),
        sizes: bases.iter().map(|base| (Offset(*base), 100)).collect(),
        noted: Some(Vec::new()),
        ..Listing::default()
    }
}

fn plan(listing: Listing, known: Known) -> Plan {
    Plan::new(listing, OpenOptions { known, is_start_exact: false })
}

/// The first segment, whose valid batches end at offset `end` and byte `good`.
fn scan(end: i64, good: u32, next_base: Option<i64>) -> SegmentScan {
    SegmentScan {
        base_offset: Offset(0),
        size: 100,
        next_base: next_base.map(Offset),
        end: Offset(end),
        good,
        bad: good < 100,
        unsure_from: good,
        damage: Vec::new(),
        damaged_until: Offset(end),
        batches_behind: 0,
        end_behind: None,
    }
}

fn corrupt(start: i64, end: i64) -> Step {
    NoteCorrupt(OffsetRange { start: Offset(start), end: Offset(end) })
}

#[test]
fn the_directory_decides_what_the_segments_are() {
    let stand_in = |base| Create(segment_file(here(), Offset(base), LOG));
    let gap = Create("semel-seal-10-20-0-none-0000000000000000-20".into());
    let one = || listing(&[0], &[]);
    let added = |base, seal| Listing { unsealed: vec![Offset(base)], ..listing(&[0, base], &[seal]) };
    let aside = |base| vec![SetAside(Offset(base)), SyncDir];
    let heads = vec![HeadSeals::One { base_offset: Offset(0), crc: 1, is_foreign: true }];
    let noted = Some(vec![OffsetRange { start: Offset(5), end: Offset(8) }]);
    let truncated = Some(Truncated { end_offset: Offset(10), promised: Offset(30) });
    let (last, copy) = ("semel-seal-last-0", "semel-producers-5");
    for (case, listing, steps) in [
        ("intact", listing(&[0, 10], &[SEAL]), vec![]),
        ("leftover", Listing { leftovers: vec!["a.tmp".into()], ..one() }, vec![Remove("a.tmp".into())]),
        ("retention", listing(&[10], &["semel-seal-first-10"]), vec![]),
        ("lost segment", listing(&[10], &[SEAL]), vec![stand_in(0), corrupt(0, 10)]),
        ("lost with its seal", listing(&[0, 20], &[SEAL]), vec![gap, stand_in(10), corrupt(10, 20)]),
        ("gap after a truncation", Listing { truncated, ..listing(&[0, 20], &[SEAL]) }, vec![]),
        ("gap without seals", listing(&[0, 20], &[]), vec![]),
        ("another log's", Listing { heads, ..one() }, vec![SetAside(Offset(0)), stand_in(0), SyncDir]),
        ("added inside", added(5, SEAL), aside(5)),
        ("put back", Listing { noted, ..added(5, SEAL) }, vec![]),
        ("added behind", added(30, last), aside(30)),
        ("stale last seal", added(10, last), vec![]),
        ("overlap", Listing { last_end: Some(Offset(11)), ..added(10, last) }, aside(10)),
        ("two last seals", listing(&[0], &[last, "semel-seal-last-10"]), vec![Remove(last.into())]),
        ("copy without a seal", listing(&[0], &[copy]), vec![Remove(copy.into()), SyncDir]),
        ("damaged list", Listing { noted: None, ..one() }, vec![Remove("semel-corrupt-ranges".into())]),
    ] {
        assert_eq!(plan(listing, unclean(Offset(30))).steps, steps, "{case}");
    }
}

#[test]
fn only_what_was_never_promised_is_truncated() {
    let (cut, delete) = (|| Truncate(Offset(0), 60), |base| Delete(Offset(base)));
    let noted = SegmentScan { damaged_until: Offset(8), ..scan(6, 60, None) };
    let behind = SegmentScan { end_behind: Some(Offset(9)), ..scan(6, 60, None) };
    let unsynced = SegmentScan { unsure_from: 40, ..scan(10, 100, None) };
    for (case, recovery_point, scan, steps) in [
        ("intact", Some(10), scan(10, 100, None), vec![]),
        ("unsynced", Some(4), unsynced, vec![WriteAgain(Offset(0), 40..100)]),
        ("torn", Some(6), scan(6, 60, None), vec![cut()]),
        ("promised", Some(7), scan(6, 60, None), vec![corrupt(6, 7)]),
        ("batches behind damage", Some(7), behind, vec![corrupt(6, 9)]),
        ("noted by a read", Some(6), noted, vec![corrupt(6, 8)]),
        ("torn before others", Some(6), scan(6, 60, Some(10)), vec![cut(), delete(20), delete(10)]),
        ("hole", Some(6), scan(6, 100, Some(10)), vec![delete(20), delete(10)]),
        ("promised hole", Some(7), scan(6, 100, Some(10)), vec![corrupt(6, 10)]),
        ("last without a checkpoint", None, scan(6, 60, None), vec![cut()]),
        ("closed without a checkpoint", None, scan(6, 60, Some(10)), vec![corrupt(6, 10)]),
        ("rubbish", None, scan(10, 60, Some(10)), vec![cut()]),
    ] {
        let bases: &[i64] = if scan.next_base.is_some() { &[0, 10, 20] } else { &[0] };
        let known = Known { recovery_point: recovery_point.map(Offset), ..Known::default() };
        let mut plan = plan(listing(bases, &[]), known);
        plan.tail(&[&scan]);
        assert_eq!(plan.steps, steps, "{case}");
    }
}

#[test]
fn the_last_segment_is_compared_with_its_seal_and_the_checkpoint() {
    for (case, known, digest, steps) in [
        ("intact", clean(Offset(10)), 7, vec![]),
        ("replaced", clean(Offset(10)), 8, vec![corrupt(0, 10)]),
        ("the seal may be stale", unclean(Offset(10)), 8, vec![]),
        ("lost end", unclean(Offset(15)), 7, vec![corrupt(10, 15)]),
    ] {
        let (mut plan, scan) = (plan(listing(&[0], &[SEAL]), known), scan(10, 100, None));
        plan.tail(&[&scan]);
        plan.active(&scan, Some(Digest(digest)));
        plan.end();
        assert_eq!([plan.steps, plan.after_sync].concat(), steps, "{case}");
        assert_eq!(Some(plan.end_offset), known.recovery_point, "{case}");
    }
}

#[test]
fn a_promised_abort_is_not_dropped_for_one_segments_markers() {
    let abort = |at| AbortedTransaction {
        producer_id: ProducerId(1),
        first_offset: Offset(0),
        last_offset: Offset(at),
        last_stable_offset: Offset(at + 1),
    };
    for (stored, found, repair) in [
        (vec![abort(3)], Some(vec![abort(3)]), TxnRepair::None),
        (vec![], Some(vec![abort(7)]), TxnRepair::Replace(Offset(0), vec![abort(7)])),
        (vec![abort(7)], Some(vec![]), TxnRepair::Replace(Offset(0), vec![])),
        (vec![abort(3)], Some(vec![]), TxnRepair::Rebuild),
        (vec![], None, TxnRepair::Rebuild),
    ] {
        let mut plan = plan(listing(&[0], &[]), unclean(Offset(5)));
        let snapshot = IntactSnapshot { offset: Offset(0), entries: Vec::new(), is_copy: false };
        plan.aborted(AbortEvidence::Replayed { snapshot, stored, found });
        assert_eq!(plan.txn_repair, repair);
    }
}
