use super::{Verdict::*, *};

const INTERVAL: Duration = Duration::from_secs(10);
const ME: Claimant = Claimant { broker: BrokerId(1), incarnation: 10 };
/// An earlier run of this broker, or its twin in a copy of the cluster.
const TWIN: Claimant = Claimant { incarnation: 11, ..ME };
const PEER: Claimant = Claimant { broker: BrokerId(2), incarnation: 20 };
const OLD_PEER: Claimant = Claimant { incarnation: 21, ..PEER };

type Listing<'a> = &'a [(Claimant, u64)];

fn markers(listing: Listing<'_>) -> BTreeSet<Marker> {
    listing.iter().map(|&(claimant, sequence)| Marker { claimant, sequence, interval: INTERVAL }).collect()
}

/// Each step has a time in seconds, a listing and the expected verdict.
#[track_caller]
fn check(members: &[Claimant], steps: &[(u64, Listing<'_>, Verdict)]) -> Claim {
    let (mut claim, start) = (Claim::default(), Instant::now());
    for (seconds, listing, expected) in steps {
        let (members, now) = (members.iter().copied().collect(), start + Duration::from_secs(*seconds));
        assert_eq!(claim.judge(ME, &members, &markers(listing), INTERVAL, now), *expected, "at {seconds} s");
        claim.has_written = true;
    }
    claim
}

#[test]
fn a_restarted_broker_writes_at_once_and_deletes_later() {
    let late = &[(ME, 1), (TWIN, 8)];
    let claim = check(
        &[ME],
        &[
            (0, &[(TWIN, 7)], Awaiting(ME.broker)),
            (0, &[(ME, 1), (TWIN, 7)], Unsettled),
            (1, late, Unsettled),
            (32, late, Unsettled),
            (33, late, Exclusive),
        ],
    );
    assert!(!claim.is_exclusive(&[ME].into(), &markers(&[(ME, 1), (TWIN, 9)])));
    assert!(!claim.is_exclusive(&[ME].into(), &markers(&[(ME, 1), (PEER, 1)])));
}

#[test]
fn a_copy_of_the_cluster_is_a_conflict_until_it_stops() {
    check(
        &[ME],
        &[
            (0, &[(ME, 1)], Exclusive),
            (1, &[(ME, 1), (TWIN, 1)], Unsettled),
            (2, &[(ME, 1), (TWIN, 1), (TWIN, 2)], Unsettled),
            (3, &[(ME, 1), (TWIN, 1), (TWIN, 3)], Conflict(TWIN.broker)),
            (20, &[(ME, 1), (TWIN, 1)], Conflict(TWIN.broker)),
            (35, &[(ME, 1), (TWIN, 1), (TWIN, 3)], Exclusive),
        ],
    );
}

#[test]
fn every_member_must_have_a_marker() {
    let (alone, restarted) = (&[(ME, 1)], &[(ME, 1), (OLD_PEER, 5)]);
    check(
        &[ME, PEER],
        &[
            (0, alone, Awaiting(PEER.broker)),
            (10, alone, Missing(PEER.broker)),
            (11, &[(ME, 1), (PEER, 1)], Exclusive),
        ],
    );
    check(&[ME, PEER], &[(0, restarted, Unsettled), (10, restarted, Missing(PEER.broker))]);
}

#[test]
fn an_emptied_store_is_not_claimed_again() {
    check(
        &[ME],
        &[
            (0, &[(ME, 1), (ME, 9)], Exclusive),
            (1, &[], Emptied),
            (999, &[], Emptied),
            (1000, &[(ME, 1)], Exclusive),
        ],
    );
}

#[test]
fn an_outage_does_not_count_as_silence() {
    let listing = &[(ME, 1), (TWIN, 1)];
    let (mut claim, later) = (check(&[ME], &[(0, listing, Unsettled)]), Instant::now() + INTERVAL * 10);
    claim.interrupt(later);
    assert_eq!(claim.judge(ME, &[ME].into(), &markers(listing), INTERVAL, later), Unsettled);
}

#[test]
fn a_broker_deletes_only_superseded_markers_with_its_own_id() {
    let listing = &[(ME, 1), (ME, 9), (ME, 10), (TWIN, 4), (PEER, 1)];
    let obsolete = |claim: Claim| BTreeSet::from_iter(claim.obsolete(ME, &markers(listing)));
    assert_eq!(obsolete(check(&[ME], &[(0, listing, Unsettled)])), markers(&[(ME, 9)]));
    assert_eq!(
        obsolete(check(&[ME], &[(0, listing, Unsettled), (40, listing, Exclusive)])),
        markers(&[(ME, 9), (TWIN, 4)])
    );
}

#[test]
fn the_key_format_is_stable() {
    let (marker, key) = (
        Marker { claimant: ME, sequence: 7, interval: INTERVAL },
        "claims/v1-1-0000000000000000000000000000000a-7-10000",
    );
    assert_eq!((marker.key().as_str(), Marker::parse(key)), (key, Some(marker)));
    for other in ["claims/notes.txt", "claims/v1-1-a-7", "claims/v1-1-a-7-99999999999999999"] {
        assert_eq!(Marker::parse(other), None);
    }
}

#[test]
fn only_a_new_or_changed_outsider_is_answered() {
    let mut claim = Claim::default();
    for (listing, expected) in [
        (&[(ME, 1), (PEER, 1)][..], false),
        (&[(ME, 1), (PEER, 2)], false),
        (&[(ME, 1), (PEER, 2), (TWIN, 1)], true),
        (&[(ME, 2), (PEER, 3), (TWIN, 1)], false),
        (&[(ME, 2), (PEER, 3), (TWIN, 2)], true),
    ] {
        claim.judge(ME, &[ME, PEER].into(), &markers(listing), INTERVAL, Instant::now());
        assert_eq!(std::mem::take(&mut claim.is_challenged), expected, "{listing:?}");
    }
}
