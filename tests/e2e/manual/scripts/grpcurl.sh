# shellcheck shell=bash
grpcurl() { "$SOURCE/.tools/bin/grpcurl" "$@"; }
serve node semel dev --data ./semel-data

semel topic create orders
for _ in 1 2; do
  capture grpcurl -plaintext -d '{"records": [{"topic": "orders", "idempotency_key": "order-123", "value_text": "2 lamps"}]}' \
    127.0.0.1:9190 semel.v1.MessagingService/Publish
done
printed '"topic": "orders"' '"duplicate": true'
diff <(semel consume orders -eq) - <<<'2 lamps'

semel topic delete --yes orders
run docs/how-to/grpc-messaging/publish.sh
printed '"topic": "orders"' '"topic": "ledger"'
await holds ledger customer-7:-80
