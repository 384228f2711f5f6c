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

#[test]
fn two_of_three_hosts_serve_after_a_power_cut() {
    assert_eq!(run_outage(2, Outage::PowerCut, 0).violation, None);
}

#[test]
fn a_majority_serves_around_broken_links() {
    for (outage, seed) in
        [(Outage::UnreachableBroker, 2), (Outage::UnreachableBroker, 3012), (Outage::BrokenLink, 1)]
    {
        assert_eq!(run_outage(seed, outage, 0).violation, None, "{outage:?}, seed {seed}");
    }
}

#[test]
fn a_majority_serves_around_slow_links() {
    for (outage, seed) in [(Outage::SlowLink, 1), (Outage::SlowHost, 2)] {
        assert_eq!(run_outage(seed, outage, 0).violation, None, "{outage:?}, seed {seed}");
    }
}

#[test]
fn a_lost_brokers_replicas_are_replaced_and_the_moves_come_to_rest() {
    assert_eq!(run_outage(1, Outage::BrokerLost, 0).violation, None);
}
