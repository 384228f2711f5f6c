# shellcheck shell=bash
controller=(semel-controller --node-id 1 --data c1 --grpc 127.0.0.1:9191)
start_brokers() {
  local id
  for id in 1 2 3; do
    printf '%s\n' "node-id = $id" "log-dirs = 'b$id'" "controllers = '127.0.0.1:9191'" "kafka.listen = '127.0.0.1:1${id}092'" \
      "grpc.listen = '127.0.0.1:1${id}190'" "http.listen = '127.0.0.1:1${id}290'" >"b$id.toml"
    serve "b$id" semel-broker --config "b$id.toml"
  done
}
semel() { command semel --server 127.0.0.1:11190 "$@"; }
serve c1 "${controller[@]}"
start_brokers
semel topic create orders --replication-factor 3
echo alice:10 | semel produce orders -k :

run docs/how-to/recovery/lengthen-the-restore-window.sh
semel topic delete --yes orders
run docs/how-to/recovery/a-topic-was-deleted-by-mistake.sh
printed orders restored
await holds orders alice:10
semel topic delete --yes orders
semel topic create orders
capture semel topic restore --yes orders --replace
printed "groups continue at their offsets" restored
semel topic purge --yes orders
await holds orders alice:10

run docs/reference/backups/back-up-the-metadata.sh
stop c1
rm -r c1
cp -R backup c1
run docs/how-to/recovery/a-majority-of-the-controllers-is-lost.sh
printed epoch --accept-loss
capture "${controller[@]}" --recover --accept-loss
serve c1 "${controller[@]}"
await semel topic create after-the-backup --if-not-exists
await holds orders alice:10

for node in b1 b2 b3 c1; do
  kill -KILL "$(<"$node.pid")"
  wait "$(<"$node.pid")" || true
done
rm -r c1
run_serving docs/how-to/recovery/all-controllers-are-lost-and-there-is-no-backup.sh
start_brokers
await holds orders alice:10
