//! A small share of what `scripts/simulate --outage` does.

use semel_sim::{Outage, run_outage};

#[test]
fn a_majority_serves_while_a_host_is_gone() {
    for (outage, seed) in [(Outage::HostLost, 1), (Outage::HostFrozen, 2), (Outage::HostIsolated, 3)] {
        assert_eq!(run_outage(seed, outage, 0).violation, None, "{outage:?}, seed {seed}");
    }
}

#[test]
fn two_of_three_stopped_brokers_serve_with_the_minimum_in_their_files() {
    assert_eq!(run_outage(1, Outage::Shutdown, 0).violation, None);
}

/// Both are wrong. The controller hands partitions to a broker that it has not heard since it started, and it takes heartbeats as
/// proof that a broker can be reached.
#[test]
fn a_power_cut_and_an_unreachable_broker_stall_the_majority() {
    for outage in [Outage::PowerCut, Outage::UnreachableBroker] {
        let broken = run_outage(2, outage, 0).violation.map(|one| one.invariant);
        assert_eq!(broken, Some("23: a connected majority serves while a fault lasts"), "{outage:?}");
    }
}
