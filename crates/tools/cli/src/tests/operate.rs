//! Commands that move leaders, replicas, brokers and controllers.

use super::*;

/// Three brokers; `t` has two replicas of each of its three partitions, all on the first two.
async fn lopsided() -> FakeCluster {
    let fake = FakeCluster::start(3).await;
    fake.create_topic("t", 3);
    for (partition, replicas) in [[0, 1], [1, 0], [0, 1]].iter().enumerate() {
        fake.place("t", partition, replicas);
        fake.move_leader("t", partition, replicas[0]);
    }
    fake.put("t", 0, (0..20).map(|at| record("v", at)));
    fake
}

#[tokio::test]
async fn partitions_are_moved_one_by_one() {
    let fake = lopsided().await;
    check(
        &fake,
        expect![[r#"
            $ semel topic reassignments
            ! no reassignment is in progress
            $ semel topic reassign t -p 0 --replicas 2,0
            t-0 is being reassigned to 2,0; see the progress: semel topic reassignments
            $ semel topic reassignments
            PARTITION  REPLICAS  ADDING  REMOVING  ISR
            t-0        2,0,1     2       1         0,1
            $ semel topic reassign t -p 1 --replicas 1,9
            ! semel: t-1: INVALID_REPLICA_ASSIGNMENT: there is no such broker
            exit 1
            $ semel topic reassign t -p 1 --cancel
            ! semel: t-1: NO_REASSIGNMENT_IN_PROGRESS: nothing is under way
            exit 1
            $ semel --output json topic reassign --yes t -p 2 --replicas 2
            {
              "cancelled": false,
              "partition": 2,
              "replicas": [
                2
              ],
              "topic": "t"
            }
            $ semel --output json topic reassignments
            [
              {
                "adding_replicas": [
                  2
                ],
                "isr": [
                  0,
                  1
                ],
                "partition": 2,
                "removing_replicas": [
                  0,
                  1
                ],
                "replicas": [
                  2,
                  0,
                  1
                ],
                "topic": "t"
              }
            ]
            $ semel topic reassign t -p 2 --cancel
            the reassignment of t-2 is cancelled
            $ semel topic describe t
            topic t  id AAAAAAAAAAAAAAAAAAAAAQ  3 partitions  ok
            PARTITION  LEADER  EPOCH  REPLICAS  ISR  OFFLINE
                    0       0      1  2,0       2,0  -
                    1       1      1  1,0       1,0  -
                    2       0      1  0,1       0,1  -
        "#]],
    )
    .await;
}

#[tokio::test]
async fn leaders_go_back_to_where_they_belong() {
    let fake = lopsided().await;
    fake.move_leader("t", 0, 1);
    check(
        &fake,
        expect![[r#"
            $ semel topic elect-leaders t
            1 partition got another leader
            $ semel topic elect-leaders
            0 partitions got another leader
            $ semel --output json topic elect-leaders t
            [
              {
                "elected": false,
                "error": "ELECTION_NOT_NEEDED",
                "partition": 0,
                "topic": "t"
              },
              {
                "elected": false,
                "error": "ELECTION_NOT_NEEDED",
                "partition": 1,
                "topic": "t"
              },
              {
                "elected": false,
                "error": "ELECTION_NOT_NEEDED",
                "partition": 2,
                "topic": "t"
              }
            ]
            $ semel topic elect-leaders absent --unclean
            0 partitions got another leader
            ! semel: absent-0: UNKNOWN_TOPIC_OR_PARTITION: topic absent does not exist
            exit 1
        "#]],
    )
    .await;
}

#[tokio::test]
async fn the_cluster_is_evened_out_and_a_broker_leaves() {
    let fake = lopsided().await;
    check(
        &fake,
        expect![[r#"
            $ semel cluster brokers
            ID  KAFKA           GRPC             RACK  STATE    LEADERS  REPLICAS     SIZE  VERSION
             0  127.0.0.1:9092  BROKER0  -     serving        2         3  2.0 KiB  -
             1  127.0.0.1:9093  BROKER1  -     serving        1         3  2.0 KiB  -
             2  127.0.0.1:9094  BROKER2  -     serving        0         0      0 B  -
            $ semel cluster rebalance --dry-run
            PARTITION  FROM  TO   COPIED
            t-1        1,0   2,0     0 B
            t-2        0,1   1,2     0 B

            BROKER  RACK  REPLICAS  THEN  LEADERS  THEN
                 0  -            3     2        2     1
                 1  -            3     2        1     1
                 2  -            0     2        0     1

            would be moved: 2 partitions, 0 B copied
            $ semel cluster rebalance --at-once 1
            PARTITION  FROM  TO   COPIED
            t-1        1,0   2,0     0 B
            t-2        0,1   1,2     0 B

            BROKER  RACK  REPLICAS  THEN  LEADERS  THEN
                 0  -            3     2        2     1
                 1  -            3     2        1     1
                 2  -            0     2        0     1

            moved: 2 partitions, 0 B copied
            $ semel cluster rebalance
            the brokers are balanced: nothing to move
            $ semel cluster drain 1 --dry-run
            PARTITION  FROM  TO    COPIED
            t-0        0,1   0,2  2.0 KiB
            t-2        1,2   2,0      0 B

            BROKER  RACK  REPLICAS  THEN  LEADERS  THEN
                 0  -            2     3        1     1
                 1  -            2     0        1     0
                 2  -            2     3        1     2

            would be moved: 2 partitions, 2.0 KiB copied
            $ semel --output json cluster drain 1
            {
              "done": true,
              "moves": [
                {
                  "copied_bytes": 2000,
                  "from": [
                    0,
                    1
                  ],
                  "partition": 0,
                  "to": [
                    0,
                    2
                  ],
                  "topic": "t"
                },
                {
                  "copied_bytes": 0,
                  "from": [
                    1,
                    2
                  ],
                  "partition": 2,
                  "to": [
                    2,
                    0
                  ],
                  "topic": "t"
                }
              ]
            }
            $ semel cluster drain 1
            broker 1 has no replicas left: stop it, then semel cluster unregister 1
            $ semel cluster drain 7
            ! semel: there is no broker 7
            !   list the brokers: semel cluster brokers
            exit 1
            $ semel cluster drain 0
            PARTITION  FROM  TO    COPIED
            t-0        0,2   1,2  2.0 KiB
            t-1        2,0   2,1      0 B
            t-2        2,0   2,1      0 B

            BROKER  RACK  REPLICAS  THEN  LEADERS  THEN
                 0  -            3     0        1     0
                 1  -            0     3        0     1
                 2  -            3     3        2     2

            moved: 3 partitions, 2.0 KiB copied
            broker 0 has no replicas left: stop it, then semel cluster unregister 0
            $ semel cluster unregister 1
            ! semel: broker 1 is serving
            !   stop it first, or it will register again
            exit 1
            $ semel cluster unregister 7
            ! semel: there is no broker 7
            !   list the brokers: semel cluster brokers
            exit 1
        "#]],
    )
    .await;
    fake.stop(1);
    check(
        &fake,
        expect![[r#"
            $ semel cluster unregister 1
            ! semel: broker 1 holds 3 replicas
            !   move them first: semel cluster drain 1; or add --force to drop these replicas
            exit 1
            $ semel --output json cluster brokers
            [
              {
                "broker_epoch": 10,
                "causes": [],
                "fenced": false,
                "grpc_address": "BROKER0",
                "id": 0,
                "kafka_host": "127.0.0.1",
                "kafka_port": 9092,
                "leaders": 0,
                "rack": null,
                "replicas": 0,
                "shutting_down": false,
                "size_bytes": 0,
                "version": null
              },
              {
                "broker_epoch": 11,
                "causes": [],
                "fenced": true,
                "grpc_address": "BROKER1",
                "id": 1,
                "kafka_host": "127.0.0.1",
                "kafka_port": 9093,
                "leaders": 1,
                "rack": null,
                "replicas": 3,
                "shutting_down": false,
                "size_bytes": null,
                "version": null
              },
              {
                "broker_epoch": 12,
                "causes": [],
                "fenced": false,
                "grpc_address": "BROKER2",
                "id": 2,
                "kafka_host": "127.0.0.1",
                "kafka_port": 9094,
                "leaders": 2,
                "rack": null,
                "replicas": 3,
                "shutting_down": false,
                "size_bytes": 2000,
                "version": null
              }
            ]
        "#]],
    )
    .await;
}

#[tokio::test]
async fn a_topic_gets_more_and_fewer_replicas() {
    let fake = lopsided().await;
    check(&fake, expect![[r#"
            $ semel topic alter t --replication-factor 3 --validate-only
            topic t could have 3 replicas of each partition: 3 partitions, 2.0 KiB copied
            $ semel topic alter t --replication-factor 3
            topic t has 3 replicas of each partition: 3 partitions, 2.0 KiB copied
            $ semel topic alter t --replication-factor 4
            ! semel: t-0 needs 4 brokers, but only 3 can host it
            !   list the brokers: semel cluster brokers
            exit 1
            $ semel topic alter t -r 1 --yes
            topic t has 1 replica of each partition: 3 partitions, 0 B copied
            $ semel topic describe t
            topic t  id AAAAAAAAAAAAAAAAAAAAAQ  3 partitions  ok
            PARTITION  LEADER  EPOCH  REPLICAS  ISR  OFFLINE
                    0       0      1  0         0    -
                    1       1      1  1         1    -
                    2       0      1  0         0    -
            $ semel topic alter absent -r 1
            ! semel: cannot describe topic absent at BROKER0 after 5 attempts: UNKNOWN_TOPIC_OR_PARTITION: topic absent does not exist
            !   list the topics: semel topic list --server BROKER0,BROKER1,BROKER2; or create it: semel topic create absent --server BROKER0,BROKER1,BROKER2
            exit 1
        "#]])
    .await;
}

#[tokio::test]
async fn features_and_controllers_change() {
    let fake = FakeCluster::start(1).await;
    check(&fake, expect![[r#"
            $ semel cluster features
            FEATURE              VERSION  SUPPORTED
            metadata.version          29  25 to 29
            transaction.version        2  0 to 2
            $ semel cluster features --set transaction.version=1 --yes
            ! semel: cannot update the features at BROKER0: INVALID_UPDATE_VERSION: transaction.version can't go to level 1
            exit 1
            $ semel cluster features --set transaction.version=1 --allow-downgrade --yes
            FEATURE              VERSION  SUPPORTED
            metadata.version          29  25 to 29
            transaction.version        1  0 to 2
            $ semel --output json cluster features
            [
              {
                "max_supported": 29,
                "min_supported": 25,
                "name": "metadata.version",
                "version": 29
              },
              {
                "max_supported": 2,
                "min_supported": 0,
                "name": "transaction.version",
                "version": 1
              }
            ]
            $ semel cluster add-controller 4 127.0.0.1:9194
            controller 4 is a voter now
            $ semel cluster add-controller 1 127.0.0.1:9191
            ! semel: cannot change the voters at BROKER0: DUPLICATE_VOTER: controller 1 votes already
            exit 1
            $ semel cluster remove-controller 4 --yes
            controller 4 was removed from the quorum: it can be stopped
        "#]])
    .await;
}

#[tokio::test]
async fn add_controller_waits_for_another_change_until_its_timeout() {
    let fake = FakeCluster::start(1).await;
    // The fake's controller 1 is a voter already, as if the attempt that timed out had taken effect.
    for id in [4, 1] {
        fake.call_fault(CallFault::Refuse(ErrorCode::RequestTimedOut));
        let ran = semel(&fake, &format!("cluster add-controller {id} 127.0.0.1:9194"), "").await;
        assert_eq!((ran.code, &*ran.err), (0, "waiting: a change of the controllers is in progress\n"));
    }
    for _ in 0..100 {
        fake.call_fault(CallFault::Refuse(ErrorCode::RequestTimedOut));
    }
    let ran = semel(&fake, "cluster add-controller 4 127.0.0.1:9194 --timeout 1", "").await;
    assert!(ran.code == 1 && ran.err.contains("REQUEST_TIMED_OUT"), "{}", ran.err);
}

#[test]
fn commands_that_make_no_sense_are_refused() {
    for args in [
        "topic reassign t -p 0",
        "topic reassign --yes t -p 0 --replicas 1 --cancel",
        "topic reassign --yes t --replicas 1",
        "topic alter t",
        "topic alter --yes t -r 2 --set a=b",
        "cluster features --allow-downgrade",
        "cluster features --yes --set transaction.version=x",
        "cluster rebalance --at-once 0",
    ] {
        let line = ["semel"].into_iter().chain(args.split_whitespace());
        assert!(Cli::try_parse_from(line).is_err(), "{args}");
    }
}

#[tokio::test]
async fn brokers_come_and_go_by_number() {
    let fake = lopsided().await;
    check(
        &fake,
        expect![[r#"
            $ semel cluster settle --brokers 3 --controllers 1 --controller-address c{id}:9191
            PARTITION  FROM  TO   COPIED
            t-1        1,0   2,0     0 B
            t-2        0,1   1,2     0 B

            BROKER  RACK  REPLICAS  THEN  LEADERS  THEN
                 0  -            3     2        2     1
                 1  -            3     2        1     1
                 2  -            0     2        0     1

            moved: 2 partitions, 0 B copied
            settled: 3 brokers and every partition in place
            $ semel cluster settle --brokers 3
            settled: 3 brokers and every partition in place
            $ semel cluster make-way --brokers 3 --controllers 1
            no broker or controller has to be removed
            $ semel cluster make-way --brokers 1
            ! semel: broker 1 can't be drained: t-0 needs 2 brokers, but only 1 can host it
            !   add a broker, or give the topic fewer replicas: semel topic alter --replication-factor
            exit 1
            $ semel cluster settle --brokers 2 --patience 1
            ! waiting: still serving: broker 2
            ! semel: still serving: broker 2
            !   see why: semel cluster brokers, and that broker's log
            exit 1
            $ semel cluster settle --brokers 4 --patience 1
            ! waiting: not serving yet: broker 3
            ! semel: not serving yet: broker 3
            !   see why: semel cluster brokers, and that broker's log
            exit 1
            $ semel cluster make-way --brokers 2
            PARTITION  FROM  TO   COPIED
            t-1        2,0   0,1     0 B
            t-2        1,2   1,0     0 B

            BROKER  RACK  REPLICAS  THEN  LEADERS  THEN
                 0  -            2     3        1     2
                 1  -            2     3        1     1
                 2  -            2     0        1     0
            brokers drained: 2
        "#]],
    )
    .await;
    // Whoever went is forgotten.
    fake.stop(2);
    check(
        &fake,
        expect![[r#"
            $ semel cluster settle --brokers 2 --yes
            brokers unregistered: 2
            settled: 2 brokers and every partition in place
        "#]],
    )
    .await;
}

#[tokio::test]
async fn nobody_is_replaced_above_one_that_is_down() {
    let fake = lopsided().await;
    // Whoever is at the top is the first to be replaced, and that may be its cure.
    fake.stop(2);
    check(
        &fake,
        expect![[r#"
            $ semel cluster make-way --brokers 3 --controllers 1 --rolling --patience 0
            no broker or controller has to be removed
        "#]],
    )
    .await;
    fake.stop(0);
    check(
        &fake,
        expect![[r#"
            $ semel cluster make-way --brokers 3 --rolling --patience 1
            ! waiting: broker 0 is down or behind
            ! semel: broker 0 is down or behind: a rolling restart now would take too many nodes down
            !   restore that node first, or skip this check: helm upgrade --no-hooks
            exit 1
            $ semel cluster make-way --brokers 3
            no broker or controller has to be removed
        "#]],
    )
    .await;
}

#[tokio::test]
async fn topics_become_what_a_file_says() {
    let fake = FakeCluster::start(3).await;
    let first =
        r#"[{"name": "orders", "partitions": 2, "config": {"retention.ms": "3600000"}}, {"name": "audit"}]"#;
    let more = r#"[{"name": "orders", "partitions": 3, "replicationFactor": 2, "config": {"retention.ms": "60000"}}]"#;
    check_with_input(
        &fake,
        &[
            ("topic apply -", first),
            ("topic apply -", first),
            ("topic apply --yes -", more),
            ("topic apply -", first),
            ("topic apply -", r#"[{"name": "orders", "partition": 3}]"#),
            ("topic apply no/such/file", ""),
        ],
        expect![[r#"
            $ semel topic apply -
            topic orders: created with 2 partitions, 1 replica of each
            topic audit: created with 1 partition, 1 replica of each
            $ semel topic apply -
            topic orders: up to date
            topic audit: up to date
            $ semel topic apply --yes -
            topic orders: 3 partitions instead of 2, 2 replicas of each partition, retention.ms=60000
            ! note: new records of many keys of orders will go to another partition, and can be read before their older ones
            $ semel topic apply -
            ! semel: topic orders has 3 partitions and cannot be reduced to 2
            !   the number of partitions cannot be lowered: create another topic
            exit 1
            $ semel topic apply -
            ! semel: -: unknown field `partition`, expected one of `name`, `partitions`, `replication-factor`, `replicationFactor`, `replication_factor`, `config`, `configs` at line 1 column 31
            exit 1
            $ semel topic apply no/such/file
            ! semel: cannot read no/such/file: No such file or directory (os error 2)
            exit 1
        "#]],
    )
    .await;
}

#[tokio::test]
async fn rebalance_suggests_an_election_only_if_a_leader_is_not_preferred() {
    let fake = FakeCluster::start(2).await;
    fake.create_topic("t", 2);
    fake.place("t", 0, &[0, 1]);
    fake.place("t", 1, &[1, 0]);
    assert_eq!(semel(&fake, "cluster rebalance --dry-run", "").await.err, "");
    fake.move_leader("t", 0, 1);
    assert!(semel(&fake, "cluster rebalance --dry-run", "").await.err.contains("elect-leaders"));
}
