use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;

use super::*;

fn user(name: &str) -> Principal {
    Principal::User(name.into())
}

#[test]
fn one_user_gets_the_limit_and_leaves_room_for_everybody_else() {
    let budget = Budget::new("test", 216);
    let held = [user("a"), user("b"), user("c"), Principal::Unauthenticated, Principal::Node]
        .map(|one| (0..1000).map_while(|_| budget.of(one.clone()).try_acquire(1)).collect::<Vec<_>>());
    assert_eq!(held.each_ref().map(Vec::len), [216, 72, 24, 27, 216]);
    drop(held);
    assert_eq!(budget.used(), 0);
}

#[test]
fn a_debt_and_a_queue_hold_back_their_own_user_only() {
    let budget = Budget::new("test", 90);
    let (a, b) = (budget.of(user("a")), budget.of(user("b")));
    let mut debt = a.charge(1000);
    let (large, mut small) = (a.acquire(500), a.acquire(1));
    assert!(b.try_acquire(45).is_some());
    debt.resize(10);
    assert!((&mut small).now_or_never().is_none(), "small requests do not starve a large one");
    drop(large);
    assert_eq!(budget.used(), 11, "granted without a poll");
    drop((small, debt));
    assert_eq!(budget.used(), 0);
    assert!(a.try_acquire(500).is_some());
}

#[test]
fn busy_users_end_up_with_equal_parts() {
    let budget = Budget::new("test", 100);
    let mut queues =
        ["a", "b"].map(|name| (0..400).map(|_| budget.of(user(name)).acquire(1)).collect::<Vec<_>>());
    for turn in 0..400 {
        drop(queues[turn % 2].remove(0));
    }
    let usage = budget.0.ledger.lock().usage();
    assert_eq!((usage.users, usage.largest_user), (120, 60));
}

#[tokio::test]
async fn a_login_gets_a_place_from_the_user_that_has_them_all() {
    let (connections, mut open) = (Connections::new("test", 8), Vec::new());
    for name in ["a"; 8].into_iter().chain(["b"]) {
        let close = CancellationToken::new();
        let mut seat = connections.admit(true, close.clone()).await;
        seat.log_in(&user(name));
        open.push((seat, close));
    }
    assert_eq!((0..9).filter(|at| open[*at].1.is_cancelled()).collect::<Vec<_>>(), [6, 7]);
}
