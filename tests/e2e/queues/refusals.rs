//! Bad requests, and what clients must not do to a queue's state.

use anyhow::{Result, ensure};
use semel_proto::jobs_v1::{Job, Outcome, Policy};
use tonic::{Code, Status};

use super::{Queue, publish, reading, start};
use crate::messaging::stubs::{Stubs, record};
use crate::rights::grpc::Identity;
use crate::rights::secured::{ADMIN, Nodes, Secured};

fn refused<T>(result: Result<T, Status>, code: Code, why: &str) -> Result<()> {
    let status = result.err();
    ensure!(
        status.as_ref().is_some_and(|status| status.code() == code && status.message().contains(why)),
        "{why}: {status:?}"
    );
    Ok(())
}

#[test]
fn bad_requests_are_refused_whole_and_the_state_is_the_brokers() -> Result<()> {
    let (node, stubs) = start(&[])?;
    let create = |name: &str, policy| Queue::create(&stubs, name, policy);
    refused(create("a/b", reading("in")), Code::InvalidArgument, "a queue's name")?;
    refused(create("q", reading("absent")), Code::NotFound, "absent")?;
    refused(create("q", Policy::default()), Code::InvalidArgument, "1 to 100 topics")?;
    refused(create("q", Policy { lease_ms: Some(30), ..reading("in") }), Code::InvalidArgument, "lease_ms")?;
    let queue = create("q", reading("in"))?;
    refused(create("r", reading("__queue.q")), Code::InvalidArgument, "internal")?;
    refused(queue.receive(1001, 0), Code::InvalidArgument, "max_jobs")?;
    refused(Queue { name: "absent".into(), ..queue.clone() }.receive(1, 0), Code::NotFound, "no queue")?;
    refused(queue.redrive(&["in-0"]), Code::InvalidArgument, "TOPIC/PARTITION/OFFSET")?;
    publish(&stubs, "in", 0..1)?;
    let jobs = [queue.next()?, Job { receipt: "null".into(), ..Job::default() }];
    refused(queue.ack_with(&jobs, |_| Vec::new()), Code::InvalidArgument, "not a receipt")?;
    let other = create("other", reading("in"))?;
    refused(other.ack_with(&jobs[..1], |_| Vec::new()), Code::InvalidArgument, "not a receipt")?;
    refused(queue.release(&jobs[..1], -1), Code::InvalidArgument, "delay_ms")?;
    refused(stubs.publish(vec![record("__queue.q", "x")], false), Code::InvalidArgument, "semel queue")?;
    for words in [
        "topic create __queue.other",
        "topic create other --set semel.queue.policy=x",
        "topic alter __queue.q --set cleanup.policy=delete --yes",
        "topic add-partitions __queue.q --total 2",
    ] {
        let output = node.semel(words)?;
        ensure!(output.code == Some(1) && output.stderr.contains("queue"), "{words}: {output:?}");
    }
    ensure!(queue.counts()? == [0, 1, 0, 0, 0]);
    Ok(())
}

#[test]
fn outputs_are_written_with_the_workers_rights_and_a_lease_outlives_its_login() -> Result<()> {
    let mut secured = Secured::start(&[])?;
    secured.add_users(&["worker", "reader"])?;
    secured.grant("reader", &["READ group:q", "READ topic:out"])?;
    secured.grant("worker", &["READ group:q", "READ topic:*", "DELETE topic:*", "WRITE topic:out"])?;
    let Nodes::One(node) = &secured.nodes else { unreachable!("it is one node") };
    let log_in = |user| -> Result<Stubs> {
        let Identity::User(login) = secured.identity(user)? else { unreachable!("it is a user") };
        Stubs::new(node.addresses().grpc, None)?.with("authorization", &login)
    };
    let admin = log_in(ADMIN)?;
    ["in", "out", "ledger"].iter().try_for_each(|topic| admin.create(topic, (1, 1), &[]))?;
    Queue::create(&admin, "q", reading("in"))?;
    publish(&admin, "in", 0..2)?;
    let jobs = Queue { stubs: log_in("worker")?, name: "q".into(), lease_ms: 0 }.take(2)?;
    let again = Queue { stubs: log_in("worker")?, name: "q".into(), lease_ms: 0 };
    let outcomes =
        again.ack_with(&jobs, |job| vec![record(if *job == jobs[0] { "out" } else { "ledger" }, "x")])?;
    ensure!(outcomes == [Outcome::Applied, Outcome::OutputRefused], "{outcomes:?}");
    Queue { stubs: admin, name: "q".into(), lease_ms: 0 }.put(reading("out"))?;
    let reader = Queue { stubs: log_in("reader")?, name: "q".into(), lease_ms: 0 };
    refused(reader.receive(1, 0), Code::PermissionDenied, "topic")?;
    let ask = |method, request| secured.broker()?.ask(&secured.identity("worker")?, method, &request);
    let producers = ask("AdminService/DescribeProducers", serde_json::json!({"topic": "__queue.q"}));
    ensure!(producers.is_ok(), "{producers:?}");
    let deleted = ask("AdminService/DeleteTopics", serde_json::json!({"names": ["__queue.q"]}));
    ensure!(format!("{deleted:?}").contains("GROUP_AUTHORIZATION_FAILED"), "{deleted:?}");
    let fetch = serde_json::json!({"topic": "__queue.q", "stop_at_end": true});
    let fetched = secured.broker()?.ask(&secured.identity("worker")?, "LogService/Fetch", &fetch);
    ensure!(
        fetched.as_ref().is_err_and(|error| error.to_string().contains("state of the queue")),
        "{fetched:?}"
    );
    Ok(())
}
