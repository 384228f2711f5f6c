# shellcheck shell=bash
serve node semel dev --data ./semel-data

semel topic create orders
curl -fsS http://127.0.0.1:9490/v1/topics/orders/records -H 'Idempotency-Key: order-123' -d '2 lamps'
# A slow machine loads a new coordinator's shards for longer than a request waits.
curl -fsS --retry 60 --retry-delay 1 http://127.0.0.1:9490/v1/topics/orders/batches -H 'Idempotency-Key: first' \
  -d '{"records": [{"value": "a"}, {"value": "b"}]}'
semel txn list --timeout 120

run docs/how-to/http/publish-a-record.sh
printed "$(<"$BLOCKS/docs/how-to/http/publish-a-record.json")"
run docs/how-to/http/publish-an-atomic-batch.sh
printed '"offset":1' '"offset":2'
run docs/how-to/http/receive-webhooks.sh
printed '"duplicate":false' '"duplicate":true'
capture semel topic create pushes --set semel.http.idempotency.key=header:X-GitHub-Delivery
capture semel config get semel.idempotency.window.ms --topic pushes
printed 604800000
run docs/how-to/http/read-records.sh
printed '"key":"alice","value":"2 lamps"' '"next_offset":1'
run docs/how-to/http/stream-server-sent-events.sh
printed 'id: ' ':0' desk ':2' '"value_base64":"AAEC"'
