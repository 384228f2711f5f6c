# shellcheck shell=bash
export KAFKA_HEAP=256m
# fill REPLICAS: a topic with one record, in the Kafka at 9092.
fill() {
  kafka-topics.sh --bootstrap-server 127.0.0.1:9092 --create --topic orders --replication-factor "$1"
  echo alice:10 | "$SOURCE/scripts/kafka" tool org.apache.kafka.tools.ConsoleProducer --bootstrap-server 127.0.0.1:9092 --topic orders \
    --reader-property parse.key=true --reader-property key.separator=:
}

for id in 1 2 3; do
  serve "k$id" "$SOURCE/scripts/kafka" member "member-$id" "$((9091 + id))" "$id" 1@127.0.0.1:9099
done
fill 3
for id in 3 2 1; do
  stop "k$id"
  mv "member-$id/log" "kafka-$id"
done
cp member-1/server.properties .
run docs/how-to/import/a-cluster.sh
for id in 1 2 3; do test -d "imported/broker-$id/orders-0"; done
test -f imported/controller/raft.log

own_var_lib
KAFKA_NODE_ID=1 serve kafka "$SOURCE/scripts/kafka" run single 9092
fill 1
stop kafka
mv single/log /var/lib/kafka
cp single/server.properties .
run_serving docs/how-to/import/one-broker.sh
printed 'semel dev --data semel-data --broker-id 1' 'semel ready'
await holds orders alice:10
