use semel_metadata::{CoordinatorId, CoordinatorKind, Record, testing::registration};
use semel_model::{BrokerEpoch, BrokerId, MetadataIndex};

use super::*;

/// Nodes are named `b1` for a broker, and `t1` or `g1` for a coordinator. A link is `FROM>TO`.
struct Bench {
    image: ClusterImage,
    isolation: Isolation,
    now: Duration,
    unheard: Vec<Peer>,
    isolations: usize,
}

fn peer(name: &str) -> Peer {
    match *name.as_bytes() {
        [b'b', id] => Peer::Broker(BrokerId(i32::from(id - b'0')), BrokerEpoch(1)),
        [kind, id] => {
            Peer::Coordinator(CoordinatorId(u128::from(u16::from_be_bytes([kind, id])).to_be_bytes()))
        }
        _ => panic!("{name}"),
    }
}

impl Bench {
    fn new(nodes: &str) -> Self {
        let mut image = ClusterImage::new();
        for name in nodes.split(' ') {
            let records = match peer(name) {
                Peer::Broker(broker, epoch) => vec![
                    Record::RegisterBroker(registration(broker, "h", 1, name)),
                    Record::BrokerFence { broker, epoch, fenced: false, shutting_down: false },
                ],
                Peer::Coordinator(id) => {
                    let kind = if name.starts_with('t') {
                        CoordinatorKind::Transaction
                    } else {
                        CoordinatorKind::Group
                    };
                    vec![Record::CoordinatorJoined { id, kind, grpc_address: name.into(), stopping: false }]
                }
            };
            records.iter().for_each(|record| image.apply(MetadataIndex(1), record));
        }
        Self {
            image,
            isolation: Isolation::default(),
            now: Duration::ZERO,
            unheard: Vec::new(),
            isolations: 0,
        }
    }

    /// The marks after these links were reported for so long. A node that has to stay is followed by `!`.
    fn after(&mut self, seconds: u32, links: &str) -> String {
        let links: Vec<_> = links.split(' ').filter_map(|link| link.split_once('>')).collect();
        for _ in 0..seconds {
            for from in Serving::all(&self.image) {
                let own = links.iter().filter(|(name, _)| peer(name) == from.peer);
                self.isolation.report(from.peer, &own.map(|(_, to)| peer(to)).collect::<Vec<_>>(), self.now);
            }
            for mark in self.isolation.changes(&self.image, self.now, &|peer| !self.unheard.contains(&peer)) {
                self.isolations +=
                    usize::from(matches!(&mark, Mark::Link(_, Some(fault)) if fault.is_isolated));
                self.image.apply(MetadataIndex(2), &semel_metadata::Record::Mark(mark.clone()));
            }
            self.now += Duration::from_secs(1);
        }
        let marked = self.image.link_faults().map(|(peer, fault)| {
            let name = Serving::all(&self.image).find(|one| one.peer == peer).unwrap().address;
            format!("{name}{}", if fault.is_isolated { "" } else { "!" })
        });
        marked.collect::<Vec<_>>().join(" ")
    }
}

const CHART: &str = "b1 b2 b3 t1 t2 g1 g2";

#[test]
fn the_fewest_and_cheapest_nodes_are_isolated() {
    for (nodes, links, marked) in [
        (CHART, "b1>b2", "b2"),
        (CHART, "b2>b1", "b1"),
        (CHART, "b1>b2 b1>b3", "b1"),
        (CHART, "b1>t1", "t1"),
        (CHART, "g2>b1", "g2"),
        (CHART, "t1>g1", "g1"),
        (CHART, "b2>b1 b3>b1 t1>b1 g1>b1", "b1"),
        // Two hosts cannot reach each other.
        (CHART, "b1>b2 b2>b1 b1>t2 b1>g2 t1>b2 g1>b2 t1>g2 g1>t2 t2>b1 g2>b1 b2>t1 b2>g1", "b2 g2 t2"),
        // The broker with the most broken links is one that has to stay.
        (CHART, "t1>b1 b1>t1 g1>b1 b1>g1 b2>b3", "b3 g1 t1"),
        // The last coordinator of a kind stays.
        ("b1 b2 b3 t1", "b1>t1", "b1"),
        ("b1 b2 b3 t1", "b1>t1 b2>t1 b3>t1", "t1!"),
        ("b1 t1", "t1>b1", "b1!"),
        ("b1 b2", "b1>b2", "b2"),
    ] {
        let mut bench = Bench::new(nodes);
        assert_eq!(bench.after(1, links), "", "{links}");
        assert_eq!(bench.after(1, links), marked, "{links}");
        let isolations = bench.isolations;
        assert_eq!((bench.after(600, links), bench.isolations), (marked.to_owned(), isolations), "{links}");
        assert_eq!(bench.after(5, ""), "", "{links}");
    }
}

#[test]
fn nobody_is_blamed_for_not_reaching_a_silent_node() {
    let mut bench = Bench { unheard: vec![peer("t1")], ..Bench::new("b1 b2 b3 t1") };
    assert_eq!(bench.after(3, "b1>t1"), "t1!");
}

#[test]
fn an_isolation_that_hit_the_wrong_end_is_corrected() {
    let mut bench = Bench::new(CHART);
    assert_eq!(bench.after(2, "b1>b2"), "b2");
    assert_eq!(bench.after(2, "b1>b2 b1>b3 b3>b1"), "b1");
}

#[test]
fn reports_that_keep_changing_exchange_the_isolated_nodes_once_in_a_session() {
    let mut bench = Bench::new(CHART);
    for links in ["b1>b2 b3>b2", "b1>b3 b2>b3", "b2>b1 b3>b1"].into_iter().cycle().take(45) {
        bench.after(2, links);
    }
    assert!((2..=11).contains(&bench.isolations), "{}", bench.isolations);
}

#[test]
fn a_link_that_flaps_for_ten_minutes_causes_at_most_five_isolations() {
    // The whole host's network may be what flaps.
    for (working, is_heard) in [1, 3, 5, 10, 37, 60, 145].into_iter().flat_map(|s| [(s, true), (s, false)]) {
        let mut bench = Bench::new(CHART);
        bench.unheard.extend((!is_heard).then(|| peer("b2")));
        while bench.now < Duration::from_secs(600) {
            bench.after(2, "b1>b2");
            bench.after(working, "");
        }
        assert!((1..=5).contains(&bench.isolations), "{working} s: {}", bench.isolations);
        assert_eq!(bench.after(300, ""), "");
    }
}

#[test]
fn a_node_that_loses_its_session_while_it_is_isolated_returns_isolated() {
    for (was_frozen, expected) in [(false, ["b2", "b2", ""]), (true, [""; 3])] {
        let mut bench = Bench::new(CHART);
        bench.unheard.extend(was_frozen.then(|| peer("b2")));
        let fence = |bench: &mut Bench, fenced| {
            let (broker, epoch) = (BrokerId(2), BrokerEpoch(1));
            bench.image.apply(
                MetadataIndex(3),
                &Record::BrokerFence { broker, epoch, fenced, shutting_down: false },
            );
        };
        assert_eq!(bench.after(2, "b1>b2"), "b2");
        fence(&mut bench, true);
        assert_eq!(bench.after(60, ""), "");
        fence(&mut bench, false);
        assert_eq!([1, 12, 1].map(|seconds| bench.after(seconds, "")), expected);
    }
}

#[test]
fn a_new_leader_keeps_a_mark_until_the_nodes_have_found_it() {
    let mut bench = Bench::new(CHART);
    bench.after(2, "b1>b2");
    bench.isolation = Isolation::default();
    assert_eq!([bench.after(9, ""), bench.after(5, "")], ["b2", ""]);
}

proptest::proptest! {
    #[test]
    fn no_link_stays_broken_if_a_majority_is_connected(
        pairs in proptest::collection::vec((0..7_usize, 0..7_usize), 1..20),
        [broker, transaction, group] in [0..3_usize, 3..5, 5..7],
    ) {
        let names: Vec<_> = CHART.split(' ').collect();
        let touches_minority = |(from, to): &&(usize, usize)| from != to && [broker, transaction, group].iter().any(|one| one == from || one == to);
        let links: Vec<_> = pairs.iter().filter(touches_minority).map(|(from, to)| format!("{}>{}", names[*from], names[*to])).collect();
        let mut bench = Bench::new(CHART);
        let marked = bench.after(3, &links.join(" "));
        proptest::prop_assert!(!marked.contains('!'), "{links:?}: {marked}");
        // A node may be readmitted whose peers are all isolated, but nothing more is isolated.
        let isolations = bench.isolations;
        proptest::prop_assert!(!bench.after(60, &links.join(" ")).contains('!'));
        proptest::prop_assert_eq!(bench.isolations, isolations, "{:?}", links);
    }
}

#[test]
fn links_between_brokers_are_marked_while_several_are_isolated() {
    let mut bench = Bench::new("b1 b2 b3 b4 b5");
    let marked = |bench: &Bench| {
        [(1, 2), (3, 4), (4, 3)].map(|(from, to)| bench.image.cannot_follow(BrokerId(from), BrokerId(to)))
    };
    assert_eq!((bench.after(3, "b1>b2"), marked(&bench)), ("b2".into(), [false; 3]));
    assert_eq!((bench.after(3, "b1>b2 b3>b4"), marked(&bench)), ("b2 b4".into(), [true, true, false]));
    assert_eq!((bench.after(10, ""), marked(&bench)), (String::new(), [false; 3]));
}
