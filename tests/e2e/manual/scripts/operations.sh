# shellcheck shell=bash
run docs/how-to/operations/on-your-machine.sh
printed 'semel cluster ready kafka=127.0.0.1:11092,127.0.0.1:12092,127.0.0.1:13092' 'topic orders created' 'semel cluster ready'
run docs/how-to/operations/moving-partitions.sh
printed $'\nmoved: ' $'\nwould be moved: ' $'\nmoved: '
test ! -e semel-cluster

run docs/how-to/operations/without-a-checkout.sh
await semel topic create replicated --replication-factor 3 --if-not-exists
await semel cluster health

run docs/how-to/auto-reassign/turn-it-on-in-an-upgraded-cluster.sh
run docs/how-to/auto-reassign/pause-it.sh
printed 'paused' 'idle'
run docs/how-to/auto-reassign/check-the-result.sh
printed 'idle' 'repair, grow, drain'
