# shellcheck shell=bash
# Sourced before each script, in namespaces of its own. SOURCE is the work tree, PROGRAMS has the programs, and SCRATCH/blocks has the
# manual's code blocks under their ids (see pages.rs).
set -Eeuo pipefail
BLOCKS=$SCRATCH/blocks OUTPUT=$SCRATCH/output
exec 3>&2
trap 'echo "failed at ${BASH_SOURCE[0]}:$LINENO: $BASH_COMMAND" >&3; tail -n 40 "$OUTPUT" >&3' ERR
: >"$OUTPUT"

# A checkout after `cargo build --release`, in memory so that the host's free space plays no part in the cluster's health.
ip link set lo up
mkdir "$SCRATCH/checkout"
mount -t tmpfs manual "$SCRATCH/checkout"
cd "$SCRATCH/checkout"
mkdir target
ln -s "$PROGRAMS" target/release
ln -s "$SOURCE/scripts" scripts
# No profile of whoever runs the test.
export PATH=$PWD/target/release:$PATH XDG_CONFIG_HOME=$PWD/config
kafka-topics.sh() { "$SOURCE/scripts/kafka" tool org.apache.kafka.tools.TopicCommand "$@"; }
kafka-consumer-groups.sh() { "$SOURCE/scripts/kafka" tool org.apache.kafka.tools.consumer.group.ConsumerGroupCommand "$@"; }
kafka-dump-log.sh() { "$SOURCE/scripts/kafka" tool org.apache.kafka.tools.DumpLogSegments "$@"; }

fail() { echo "$*" >&3; tail -n 40 "$OUTPUT" >&3; exit 1; }

# await COMMAND...: until it succeeds.
await() {
  local deadline=$((SECONDS + 180))
  until "$@" >"$SCRATCH/awaited" 2>&1; do
    ((SECONDS < deadline)) || fail "waited in vain for $*: $(tail -n 20 "$SCRATCH/awaited" ./*.log 2>&1)"
    sleep 0.1
  done
}

# capture COMMAND...: keeps what it prints for `printed`.
capture() { "$@" >"$OUTPUT" 2>&1; }

# run ID: a block, in this shell. Of a console block, the lines behind `$ `.
run() {
  case $1 in *.console) sed -n 's/^\$ //p' "$BLOCKS/$1" ;; *) cat "$BLOCKS/$1" ;; esac >"$SCRATCH/block"
  # shellcheck source=/dev/null
  . "$SCRATCH/block" >"$OUTPUT" 2>&1
}

# run_failing ID: a block whose last command fails.
run_failing() { if run "$1"; then fail "$1 did not fail"; fi; }

# run_serving ID: a block whose last command is a node; returns when that is ready.
run_serving() {
  : >"$OUTPUT"
  run "$1" &
  await grep -q ' ready ' "$OUTPUT"
}

# printed TEXT...: the last block printed these, in this order.
printed() {
  local text rest
  rest=$(<"$OUTPUT")$'\n'
  for text; do
    [[ $rest == *"$text"* ]] || fail "missing, or too early: $text"
    rest=${rest#*"$text"}
  done
}

# printed_as_shown ID: the last block printed the lines that this console block shows, but for numbers and spaces.
printed_as_shown() {
  local lines blur='s/[0-9][0-9,.]*/0/g; s/0 (ms|s|min)\b/0 s/g; s/ +/ /g'
  mapfile -t lines < <(sed -E "/^(\\$ |…|\$)/d; $blur" "$BLOCKS/$1")
  sed -Ei "$blur" "$OUTPUT"
  printed "${lines[@]}"
}

# serve NAME COMMAND...: starts a node, and returns when it is ready. Its process id is in NAME.pid.
serve() {
  : >"$1.out"
  "${@:2}" >"$1.out" 2>"$1.log" &
  echo $! >"$1.pid"
  await has_started "$1"
}

has_started() {
  [[ -d /proc/$(<"$1.pid") ]] || fail "$1 has ended: $(tail -n 20 "$1.out" "$1.log")"
  grep -q ' ready \|Kafka Server started' "$1.out"
}

# stop NAME: by SIGTERM, and waits for its end.
stop() {
  kill "$(<"$1.pid")"
  wait "$(<"$1.pid")" || true
}

# holds TOPIC TEXT: whether its committed records, as KEY:VALUE lines, are that text.
holds() { diff <(semel consume "$1" -eq --isolation committed -k :) - <<<"$2"; }

# Lets the manual's paths below /var/lib be used as they are.
own_var_lib() { mount -t tmpfs manual /var/lib; }
