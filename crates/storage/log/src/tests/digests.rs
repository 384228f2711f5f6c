//! Batches that are intact, but not the ones that were appended.

use semel_env::Disk as _;

use super::{
    every_file::{Log, config, scrub},
    *,
};

#[test]
fn offsets_of_a_compacted_segment_are_checked_at_each_read() {
    let disk = disk(1);
    let mut log = fresh(&disk, Config { segment_bytes: 1 << 20, ..config(true) });
    let one = batch(NOW.get(), 1, 50_000);
    (0..10).for_each(|_| _ = append(&mut log, &one).unwrap());
    log.roll(NOW, &no_producers).unwrap();
    disk.remove_file(&path(0, "digests")).unwrap();
    let slices: Vec<_> = (0..10).map(|at| log.read(Offset(at), 1, Offset(10), true).unwrap()).collect();
    let failing = |log: &Log| {
        (0..10).filter(|at| !log.digest_check(&slices[*at]).unwrap().passes()).collect::<Vec<_>>()
    };
    assert_eq!(failing(&log).len(), 10, "it takes a scrub first");
    scrub(&mut log);
    assert!(failing(&log).is_empty());
    disk.rot(&path(0, "log"), slices[9].position + 7, 4).unwrap();
    assert_eq!(failing(&log), [7, 8, 9]);
}

#[test]
fn a_read_notices_another_logs_batch_anywhere() {
    for case in 0..16 {
        let [is_large, is_cut, is_closed, restarts] = [1, 2, 4, 8].map(|bit| case & bit > 0);
        let config = || Config { segment_bytes: 1 << 20, ..config(false) };
        let write = |seed, odd| {
            let disk = disk(seed);
            let mut log = fresh(&disk, config());
            log.enable_seals();
            for at in 0..30 + i64::from(is_cut) {
                let one =
                    batch(NOW.get() + 2 * at + i64::from(at == odd), 1, if is_large { 20_000 } else { 2000 });
                append(&mut log, &one).unwrap();
            }
            log.truncate(Offset(30), crate::TruncateOptions::default(), NOW).unwrap();
            (disk, log)
        };
        let ((disk, mut log), (other, _)) = (write(1, -1), write(2, 15));
        if is_closed {
            log.roll(NOW, &no_producers).unwrap();
        }
        if restarts {
            log.close(&[]).unwrap();
            log = open(&disk, config(), clean(Offset(30))).0;
        }
        let passes = |log: &Log, at| {
            log.digest_check(&log.read(Offset(at), 1, Offset(30), true).unwrap()).unwrap().passes()
        };
        assert!((0..30).all(|at| passes(&log, at)), "case {case}");
        overwrite(&disk, &path(0, "log"), &file(&other, &path(0, "log")));
        // The check of a batch in the tail covers no other.
        let is_in_tail = !(is_cut || is_closed || restarts);
        assert_eq!((passes(&log, 0), passes(&log, 15)), (is_large || is_in_tail, false), "case {case}");
        scrub(&mut log);
        assert!(log.read(Offset(15), 1, Offset(30), true).is_err(), "case {case}");
        for known in [unclean, unclean, clean] {
            log = open(&disk, config(), known(Offset(30))).0;
            scrub(&mut log);
            assert!(log.read(Offset(15), 1, Offset(30), true).is_err(), "case {case}");
            log.close(&[]).unwrap();
        }
    }
}

#[test]
fn truncation_does_not_hide_another_logs_batch() {
    for is_closed in [false, true] {
        let [(disk, mut log), (other, _)] = [-1, 1].map(|odd| {
            let disk = disk(1);
            let mut log = fresh(&disk, Config::default());
            log.enable_seals();
            (0..5).for_each(|at| {
                _ = append(&mut log, &batch(NOW.get() + 2 * at + i64::from(at == odd), 1, 20)).unwrap()
            });
            (disk, log)
        });
        if is_closed {
            log.roll(NOW, &no_producers).unwrap();
        }
        overwrite(&disk, &path(0, "log"), &file(&other, &path(0, "log")));
        log.truncate(Offset(3), crate::TruncateOptions::default(), NOW).unwrap();
        for log in [log, open(&disk, Config::default(), unclean(Offset(3))).0] {
            assert!(log.read(Offset(1), 1, Offset(3), true).is_err());
        }
    }
}

#[test]
fn damaged_digests_cost_no_record_and_go_with_their_segment() {
    let (disk, digests) = (disk(1), path(0, "digests"));
    let mut log = fresh(&disk, Config { segment_bytes: 1 << 20, ..config(false) });
    (0..5).for_each(|_| _ = append(&mut log, &batch(NOW.get(), 1, 60_000)).unwrap());
    log.roll(NOW, &no_producers).unwrap();
    let intact = file(&disk, &digests);
    for at in 0..intact.len() {
        disk.rot(&digests, at as u64, 7).unwrap();
        for offset in 0..5 {
            let slice = log.read(Offset(offset), 1, Offset(5), true).unwrap();
            let _ = log.digest_check(&slice).unwrap().passes();
        }
        scrub(&mut log);
        assert_eq!((log.corrupt_ranges(), file(&disk, &digests)), (vec![], intact.clone()));
    }
    log.delete_before(Offset(5), Offset(5)).unwrap();
    log.enforce_retention(NOW, Offset(5), &no_producers).unwrap();
    assert!(disk.file_len(&digests).is_err());
}

/// The offsets that are refused when each is read and verified as a broker does it.
fn refused(log: &mut Log) -> Vec<i64> {
    let end = log.log_end_offset();
    let is_refused = |at: &i64| {
        for _ in 0..5 {
            let Ok(slice) = log.read(Offset(*at), 1, end, true) else { return true };
            let mut checks = vec![log.scrub_slice(&slice)];
            let mismatch = log.digest_check(&slice).filter(|check| !check.passes());
            checks.extend(mismatch.and_then(|check| log.scrub(check.segment).unwrap()));
            if !checks.iter().any(|check| log.scrubbed(check, check.run(&mut |_| true).unwrap())) {
                checks.iter().for_each(|check| log.accept_mismatch(check));
                return slice.start_offset != Offset(*at);
            }
        }
        panic!("the checks of offset {at} do not end");
    };
    (0..end.get()).filter(is_refused).collect()
}

fn twenty_batches(timestamp: i64) -> (SimDisk, Log) {
    let disk = disk(1);
    let mut log = fresh(&disk, Config::default());
    log.enable_seals();
    (0..20).for_each(|_| _ = append(&mut log, &batch(timestamp, 1, 900)).unwrap());
    (disk, log)
}

#[test]
fn no_batch_of_a_misdirected_write_is_served() {
    for (start, shift, crashes) in [(22, 0, false), (22, 0, true), (0, 0, true), (0, 1, false), (0, 8, true)]
    {
        let ((disk, mut log), (other, _)) = (twenty_batches(NOW.get()), twenty_batches(NOW.get() + 1));
        log.flush().unwrap();
        let (mut bytes, foreign) = (file(&disk, &path(0, "log")), file(&other, &path(0, "log")));
        let size = bytes.len() / 20;
        let block = size + start..5 * size + start;
        bytes[block.clone()].copy_from_slice(&foreign[shift * size..][block]);
        overwrite(&disk, &path(0, "log"), &bytes);
        if crashes {
            log = open(&disk, Config::default(), unclean(Offset(20))).0;
        }
        let refused = refused(&mut log);
        assert!((1..5).all(|at| refused.contains(&at)), "{start} {shift} {crashes}: {refused:?}");
    }
}

fn sixty_batches(later: i64) -> (SimDisk, Log) {
    let disk = disk(1);
    let mut log = fresh(&disk, Config::default());
    log.enable_seals();
    (0..60).for_each(|_| _ = append(&mut log, &batch(NOW.get() + later, 1, 16_000)).unwrap());
    (disk, log)
}

#[test]
fn a_damaged_end_hides_no_foreign_batch_from_a_start() {
    // The replaced batches, their shift in bytes, and the bytes that the file loses.
    let cases = [(20..23, 0, 100), (20..23, 0, 200_000), (20..60, 512, 0), (57..60, 512, 0)];
    for ((replaced, shift, cut), state) in
        cases.iter().flat_map(|case| (0..3).map(move |state| (case, state)))
    {
        let [(disk, mut log), (other, _)] = [0, 1].map(sixty_batches);
        if state == 0 {
            log.roll(NOW, &no_producers).unwrap();
        }
        log.close(&[]).unwrap();
        let (mut bytes, foreign) = (file(&disk, &path(0, "log")), file(&other, &path(0, "log")));
        let size = bytes.len() / 60;
        let block = replaced.start * size..replaced.end * size;
        bytes.resize(60 * size + shift - cut, 0);
        bytes[*shift..][block.clone()].copy_from_slice(&foreign[block]);
        overwrite(&disk, &path(0, "log"), &bytes);
        for known in [if state == 2 { unclean } else { clean }, unclean] {
            let refused = refused(&mut open(&disk, Config::default(), known(Offset(60))).0);
            assert!(
                replaced.clone().all(|at| refused.contains(&(at as i64))),
                "{replaced:?} {state}: {refused:?}"
            );
        }
    }
}

#[test]
fn a_destroyed_header_hides_no_foreign_batch() {
    for is_closed in [false, true] {
        let [(disk, mut log), (other, _)] = [0, 1].map(sixty_batches);
        if is_closed {
            log.roll(NOW, &no_producers).unwrap();
        }
        let (mut bytes, foreign) = (file(&disk, &path(0, "log")), file(&other, &path(0, "log")));
        let size = bytes.len() / 60;
        let mut after = |destroyed: &[usize], replaced: std::ops::Range<usize>| {
            destroyed.iter().for_each(|at| bytes[at * size..][..512].fill(0));
            let block = replaced.start * size..replaced.end * size;
            bytes[block.clone()].copy_from_slice(&foreign[block]);
            overwrite(&disk, &path(0, "log"), &bytes);
            refused(&mut log)
        };
        assert_eq!(after(&[3], 0..0), [3]);
        assert_eq!(after(&[18, 21], 19..21), [3, 18, 19, 20, 21]);
        // The tail vouches for each batch, so those before the foreign one are sent until that is met.
        assert_eq!(after(&[], 43..44)[5..], Vec::from_iter(if is_closed { 40 } else { 43 }..48));
    }
}

#[test]
fn a_destroyed_header_that_is_cut_off_hides_no_foreign_batch() {
    let [(disk, mut log), (other, _)] = [0, 1].map(sixty_batches);
    let (mut bytes, foreign) = (file(&disk, &path(0, "log")), file(&other, &path(0, "log")));
    let size = bytes.len() / 60;
    bytes[5 * size..][..size].copy_from_slice(&foreign[5 * size..][..size]);
    bytes[50 * size..][..512].fill(0);
    overwrite(&disk, &path(0, "log"), &bytes);
    log.truncate(Offset(30), crate::TruncateOptions::default(), NOW).unwrap();
    assert!(refused(&mut log).contains(&5));
}

#[test]
fn the_digest_outlasts_a_truncation_and_a_crash() {
    let ((disk, mut log), (other, _)) = (twenty_batches(NOW.get()), twenty_batches(NOW.get() + 1));
    log.truncate(Offset(10), crate::TruncateOptions::default(), NOW).unwrap();
    let mut bytes = file(&disk, &path(0, "log"));
    let block = bytes.len() / 2..bytes.len();
    bytes[block.clone()].copy_from_slice(&file(&other, &path(0, "log"))[block]);
    overwrite(&disk, &path(0, "log"), &bytes);
    assert!(refused(&mut open(&disk, Config::default(), unclean(Offset(10))).0).contains(&5));
}

#[test]
fn no_crash_around_a_truncation_leaves_a_wrong_digest() {
    for (operations, is_full) in (0..60).flat_map(|count| [(count, false), (count, true)]) {
        let (disk, mut log) = twenty_batches(NOW.get());
        log.flush().unwrap();
        disk.halt_after(operations);
        let is_cut = if is_full {
            log.start_over(Offset(0), crate::StartOverOptions::default(), NOW).is_ok()
        } else {
            log.truncate(Offset(10), crate::TruncateOptions::default(), NOW).is_ok()
        };
        let rewrite = |log: &mut Log| (0..25).for_each(|_| _ = append(log, &batch(NOW.get() + 1, 1, 900)));
        if is_cut {
            rewrite(&mut log);
        }
        for _ in 0..2 {
            disk.kill();
            log = open(&disk, Config::default(), unclean(Offset(0))).0;
            assert_eq!(refused(&mut log), [], "after {operations}, {is_full}");
            rewrite(&mut log);
        }
    }
}

#[test]
fn a_flipped_bit_in_a_header_costs_only_its_batch() {
    for (offset, bit) in [0, 6].into_iter().flat_map(|offset| (0..28 * 8).map(move |bit| (offset, bit))) {
        let (disk, mut log) = twenty_batches(NOW.get());
        let mut bytes = file(&disk, &path(0, "log"));
        let size = bytes.len() / 20;
        bytes[offset * size + bit / 8] ^= 1 << (bit % 8);
        overwrite(&disk, &path(0, "log"), &bytes);
        assert_eq!(refused(&mut log), [offset as i64], "bit {bit}");
    }
}
