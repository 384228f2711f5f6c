# shellcheck shell=bash
# There and back, with a second Semel as the source.
serve source semel dev --data source --kafka 127.0.0.1:19092 --grpc 127.0.0.1:19190 --http 127.0.0.1:0 --no-console --no-registry --no-rest
serve target semel dev --data target
semel topic create orders --server 127.0.0.1:19190
echo alice:10 | semel produce orders -k : --server 127.0.0.1:19190
run docs/how-to/mirror/start-copying.sh
printed 'mirror shop created' copying
run docs/how-to/mirror/cut-over.sh
printed 'dry run' 'the topics are writable here'
echo bob:20 | semel produce orders -k :
run docs/how-to/mirror/move-in-waves.sh
printed "1 of 1 topic moved"
run docs/how-to/mirror/go-back.sh
run docs/how-to/mirror/go-back-2.sh
run docs/how-to/mirror/finish.sh
SEMEL_SERVER=127.0.0.1:19190 holds orders $'alice:10\nbob:20'
