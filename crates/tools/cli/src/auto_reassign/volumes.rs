//! `semel auto-reassign replace-volumes`: a pod whose local volume went with its Kubernetes node gets an empty one, and refills it.
//!
//! Each run decides from the objects alone, so one that is interrupted is continued by the next.

use std::collections::BTreeSet;

use clap::Args;
use semel_client::v1::{DescribeClusterResponse, Topic};
use serde_json::{Value, json};

use super::kubernetes::{Api, bytes, items, text};
use crate::{balance, failure::Failure, flags, global::Global, output::Io, scale::SILENCE_MS_MAX};

/// The last parts of the labels by which provisioners tie a volume to one node. A zone without nodes may get one again.
const NODE_LABELS: [&str; 4] = ["hostname", "node", "nodename", "nodeid"];

/// The objects of a Helm release.
#[derive(Args, Debug)]
pub(super) struct Release {
    /// The prefix of the release's objects, as in NAME-broker-0
    #[arg(long)]
    name: String,
    /// The number of brokers, with ids from 0
    #[arg(long, value_name = "COUNT")]
    brokers: u16,
    /// The size to which a broker's claim is expanded
    #[arg(long, value_name = "QUANTITY")]
    broker_size: String,
    /// The number of controllers, with ids from 1
    #[arg(long, value_name = "COUNT")]
    controllers: u16,
    /// The size to which a controller's claim is expanded
    #[arg(long, value_name = "QUANTITY")]
    controller_size: String,
    /// How long a pod must have waited for its node; a bare number is seconds
    #[arg(long, value_name = "DURATION", default_value_t = 300, value_parser = flags::seconds(0..=flags::DAY_SECONDS))]
    after: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Member {
    Broker(u16),
    Controller(u16),
}

/// A pod that cannot start, because the node of its volume does not exist.
struct Stranded {
    member: Member,
    name: String,
    node: String,
    pod: Value,
    claim: Value,
}

pub(super) async fn replace(release: &Release, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let api = Api::of_pod()?;
    let brokers =
        (0..release.brokers).map(|id| (Member::Broker(id), format!("broker-{id}"), &release.broker_size));
    let controllers = (1..=release.controllers)
        .map(|id| (Member::Controller(id), format!("controller-{id}"), &release.controller_size));
    let (mut stranded, mut small) = (Vec::new(), Vec::new());
    for (member, name, size) in controllers.chain(brokers) {
        let name = format!("{}-{name}", release.name);
        let (pod, claim) =
            (api.get(&api.path("pods", &name)).await?, api.get(&claim_path(&api, &name)).await?);
        if claim["status"]["phase"] != "Bound" {
            continue;
        }
        if let Some(node) = missing_node(&api, &pod, &claim).await? {
            stranded.push(Stranded { member, name, node, pod, claim });
        } else if bytes(text(&claim["spec"]["resources"]["requests"]["storage"]))
            .is_some_and(|now| Some(now) < bytes(size))
        {
            small.push((name, size));
        }
    }
    let mut done = Vec::new();
    if let Some(next) = choose(&stranded, release.after, jiff::Timestamp::now())? {
        let cluster = global.connect().await?;
        let (described, topics) =
            (cluster.admin().describe_cluster().await?, cluster.admin().list_topics().await?);
        if let Some(why) = objection(next.member, &described, &topics) {
            let what = format!("the volume of {} is not replaced: {why}", next.name);
            return Err(Failure::advised(what, "see: semel cluster health"));
        }
        if let Member::Broker(id) = next.member {
            balance::check_last_copies(&cluster, &[id.into()]).await?;
        }
        let volume = text(&next.claim["spec"]["volumeName"]);
        let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
        api.patch(&format!("persistentvolumes/{volume}"), &retain).await?;
        api.delete(&claim_path(&api, &next.name), &next.claim).await?;
        api.delete(&api.path("pods", &next.name), &next.pod).await?;
        done.push(format!(
            "{} gets a new volume, as node {} is gone; volume {volume} is retained",
            next.name, next.node
        ));
        io.tell_line(&done.concat());
    }
    // A StatefulSet makes claims of the size that it was installed with.
    for (name, size) in small {
        api.patch(&claim_path(&api, &name), &json!({"spec": {"resources": {"requests": {"storage": size}}}}))
            .await?;
        done.push(format!("the claim of {name} is expanded to {size}"));
        io.tell_line(&done[done.len() - 1]);
    }
    let waiting: Vec<&str> = stranded.iter().map(|one| one.name.as_str()).collect();
    let message = format!("pods that were waiting for a node that is gone: {}", waiting.len());
    io.report(&message, &json!({"stranded": waiting, "actions": done}))
}

fn claim_path(api: &Api, pod: &str) -> String {
    api.path("persistentvolumeclaims", &format!("data-{pod}"))
}

/// The node to which an unscheduled pod's volume is tied, if Kubernetes has no such node.
async fn missing_node(api: &Api, pod: &Value, claim: &Value) -> Result<Option<String>, Failure> {
    if pod["status"]["phase"] != "Pending" || !text(&pod["spec"]["nodeName"]).is_empty() {
        return Ok(None);
    }
    let volume = api.get(&format!("persistentvolumes/{}", text(&claim["spec"]["volumeName"]))).await?;
    let Some((label, node)) = tied_to(&volume) else { return Ok(None) };
    let nodes = api.get(&format!("nodes?limit=1&labelSelector={label}%3D{node}")).await?;
    Ok((nodes["kind"] == "NodeList" && items(&nodes["items"]).is_empty()).then(|| node.to_owned()))
}

/// The label and its value, if only one node can mount the volume.
fn tied_to(volume: &Value) -> Option<(&str, &str)> {
    let [term] = items(&volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]) else { return None };
    items(&term["matchExpressions"]).iter().find_map(|rule| {
        let (label, [node]) = (text(&rule["key"]), items(&rule["values"])) else { return None };
        let names_node = label.rsplit('/').next().is_some_and(|last| NODE_LABELS.contains(&last));
        (names_node && rule["operator"] == "In").then(|| (label, text(node)))
    })
}

/// The first pod that has waited for `after` seconds. Errors: several nodes are gone, which may be no failure of theirs.
fn choose(stranded: &[Stranded], after: u64, now: jiff::Timestamp) -> Result<Option<&Stranded>, Failure> {
    let nodes: Vec<&str> =
        stranded.iter().map(|one| &*one.node).collect::<BTreeSet<_>>().into_iter().collect();
    if nodes.len() > 1 {
        return Err(Failure::advised(
            format!("no volume is replaced, because several nodes are gone: {}", nodes.join(", ")),
            "bring them back, or replace the volumes yourself: docs/how-to/kubernetes.md#a-lost-disk",
        ));
    }
    Ok(stranded.iter().find(|one| {
        let created = text(&one.pod["metadata"]["creationTimestamp"]).parse::<jiff::Timestamp>();
        created.is_ok_and(|at| u64::try_from(now.as_second() - at.as_second()).is_ok_and(|age| age >= after))
    }))
}

/// Why the cluster may still need the member's old volume.
fn objection(member: Member, cluster: &DescribeClusterResponse, topics: &[Topic]) -> Option<String> {
    let Some(leader) = cluster.controllers.iter().find(|one| one.leader) else {
        return Some("the controller quorum has no leader".to_owned());
    };
    let id = match member {
        Member::Controller(id) => {
            let mut voters = cluster.controllers.iter().filter(|one| !one.observer);
            let wrong = voters.find(|one| {
                (leader.last_heard_ms - one.last_heard_ms > SILENCE_MS_MAX) != (one.id == u64::from(id))
            })?;
            let state = if wrong.id == u64::from(id) { "still runs" } else { "is down too" };
            return Some(format!("controller {} {state}", wrong.id));
        }
        Member::Broker(id) => i32::from(id),
    };
    if cluster.brokers.iter().any(|one| one.id == id && !one.fenced) {
        return Some(format!("broker {id} still runs"));
    }
    topics.iter().find_map(|topic| {
        let needy = topic.partitions.iter().find(|one| one.replicas.contains(&id) && one.leader < 0)?;
        Some(format!("no other broker leads {}-{}", topic.name, needy.partition))
    })
}

#[cfg(test)]
mod tests {
    use semel_client::v1::{
        Partition,
        describe_cluster_response::{Broker, Controller},
    };

    use super::*;

    #[test]
    fn only_a_volume_of_one_node_is_tied() {
        let volume = |key: &str, values: &[&str]| {
            let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
            json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}})
        };
        for label in ["kubernetes.io/hostname", "topology.topolvm.io/node", "openebs.io/nodeid"] {
            assert_eq!(tied_to(&volume(label, &["a"])), Some((label, "a")));
            assert_eq!(tied_to(&volume(label, &["a", "b"])), None);
        }
        assert_eq!(tied_to(&volume("topology.kubernetes.io/zone", &["a"])), None);
        assert_eq!(tied_to(&Value::Null), None);
    }

    #[test]
    fn quantities_compare_across_units() {
        assert_eq!(["1Ti", "1024Gi", "1099511627776"].map(bytes), [Some(1_099_511_627_776.0); 3]);
        assert_eq!(
            ["1.5k", "2Ki", "3e3", "500m", ""].map(bytes),
            [Some(1500.0), Some(2048.0), Some(3000.0), None, None]
        );
    }

    #[test]
    fn a_pod_waits_and_several_lost_nodes_need_a_person() {
        let on = |node: &str| Stranded {
            member: Member::Broker(0),
            name: String::new(),
            node: node.to_owned(),
            pod: json!({"metadata": {"creationTimestamp": "1970-01-01T00:01:00Z"}}),
            claim: Value::Null,
        };
        let at = |second| jiff::Timestamp::from_second(second).unwrap();
        for (second, is_due) in [(0, false), (359, false), (360, true)] {
            assert_eq!(choose(&[on("a"), on("a")], 300, at(second)).unwrap().is_some(), is_due);
        }
        assert!(choose(&[on("a"), on("b")], 300, at(360)).is_err());
    }

    #[test]
    fn a_volume_that_may_be_needed_stays() {
        let cluster = |heard: [i64; 3], fenced| DescribeClusterResponse {
            brokers: vec![Broker { id: 2, fenced, ..Default::default() }],
            controllers: (1..)
                .zip(heard)
                .map(|(id, last_heard_ms)| Controller {
                    id,
                    leader: id == 1,
                    last_heard_ms,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        let topics = |leader| {
            let partitions = vec![Partition { leader, replicas: vec![1, 2], ..Default::default() }];
            [Topic { name: "t".to_owned(), partitions, ..Default::default() }]
        };
        let (broker, controller) = (Member::Broker(2), Member::Controller(3));
        for (member, heard, fenced, leader, expected) in [
            (broker, [9000, 9000, 0], true, 1, None),
            (broker, [9000, 9000, 0], false, 1, Some("broker 2 still runs")),
            (broker, [9000, 9000, 0], true, -1, Some("no other broker leads t-0")),
            (controller, [9000, 9000, 0], true, -1, None),
            (controller, [9000; 3], true, 1, Some("controller 3 still runs")),
            (controller, [9000, 0, 0], true, 1, Some("controller 2 is down too")),
        ] {
            assert_eq!(objection(member, &cluster(heard, fenced), &topics(leader)).as_deref(), expected);
        }
        assert!(objection(broker, &DescribeClusterResponse::default(), &[]).is_some());
    }
}
