# shellcheck shell=bash
scripts/cluster up
export SEMEL_SERVER=127.0.0.1:11190
semel topic create orders --partitions 6
echo '{"key": "alice", "value": "10", "headers": {"trace": "a1"}, "partition": 4, "timestamp": "2100-01-01"}' >record.json
sed -i "s/2100-01-01/$(date -u +%F)/" record.json
semel produce orders --json --file record.json
semel consume orders --group billing --count 1

# A copy of the stopped cluster, and its restore.
scripts/cluster down
tar -czf semel-backup.tar.gz semel-cluster
rm -r semel-cluster
tar -xzf semel-backup.tar.gz
capture scripts/cluster up
printed 'semel cluster ready'
await holds orders alice:10
capture semel group describe billing
printed 'lag             0 records'

run docs/reference/backups/export-a-topic.sh
format='%p %k %s %h %T\n'
diff <(semel consume orders -eq -f "$format") <(semel consume orders-restored -eq -f "$format")
holds orders-restored alice:10
