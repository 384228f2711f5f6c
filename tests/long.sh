# shellcheck shell=bash
# The parts of `scripts/test long`, which sources this file. Each is split into checks of minutes: an interruption loses the one that runs.
# Long lists are shuffled, so that a run with little time tries cases of several kinds.

LONG_PARTS=(released unit e2e simulate histories sweep interruptions outages matrix tables oracle ecosystem tiering tiered-suites restore year kube install)
# The exit code of a run that was stopped before anything failed: EX_TEMPFAIL.
UNFINISHED=75

long_released() { scripts/tools released && chosen 'test(::long_)' --ignore-default-filter; }

long_unit() {
  local only_long=(--ignore-default-filter -E 'test(/(^|::)long_/)')
  attempt "long unit tests" unit "${only_long[@]}"
  attempt "all tests of the simulator" simulator --ignore-default-filter
}

long_e2e() { e2e; }

# in_slices NAME COUNT COMMAND...: runs it so many times, each time from another seed.
in_slices() {
  local slice
  for ((slice = 0; slice < $2; slice++)); do attempt "$1, $((slice + 1)) of $2" "${@:3}" --seed $((slice * 100000 + 1)); done
}

long_simulate() {
  local workload simulate=(scripts/simulate --hours 10 --jobs "$(nproc)")
  in_slices "simulation" 100 "${simulate[@]}"
  in_slices "simulation --messaging" 5 "${simulate[@]}" --messaging
  for workload in --mirror --backup --tiered --queue; do in_slices "simulation $workload" 2 "${simulate[@]}" "$workload"; done
  for workload in host-lost host-frozen host-isolated power-cut shutdown broken-link broken-host-link unreachable-broker broker-lost \
    slow-link slow-host; do
    in_slices "simulation --outage $workload" 2 "${simulate[@]}" --outage "$workload"
  done
}

long_histories() { in_slices "histories" 12 scripts/histories --minutes 5; }

long_sweep() { scripts/tools python && scripts/sweep --resume "$CHECKS_PASSED"; }

long_interruptions() {
  local scene scenes
  scenes=$(scripts/interruptions --list | shuf) || return
  for scene in $scenes; do attempt "interruptions of $scene" scripts/interruptions "$scene"; done
}

long_outages() {
  local name names
  scripts/tools python java nft && names=$(scripts/outages --list | shuf) || return
  for name in $names; do attempt "outage $name" scripts/outages --short-timeouts "$name"; done
}

long_matrix() {
  local client clients
  scripts/tools java && clients=$(scripts/matrix --list) || return
  for client in $clients; do
    attempt "matrix of $client" scripts/matrix "$client"
    attempt "matrix of $client on one process" scripts/matrix --on dev "$client"
  done
}

long_tables() {
  local workload
  scripts/tools java python || return
  for workload in history streams; do attempt "tables: $workload" scripts/tables --only "$workload"; done
}

long_oracle() { scripts/tools java && in_slices "Kafka as the oracle" 12 scripts/oracle --minutes 5; }

long_ecosystem() {
  local tool tools
  tools=$(scripts/suites --ecosystem --list | cut -d ' ' -f 1) || return
  for tool in $tools; do attempt "ecosystem: $tool" scripts/suites "$tool" --no-record; done
}

long_tiering() {
  local scenario scenarios tiering=(.tools/clients/bin/python -m tests.tiering)
  scripts/tools java python pythongrpc minio && scenarios=$("${tiering[@]}" --list) || return
  for scenario in $scenarios; do attempt "tiering: $scenario" "${tiering[@]}" --minio "$scenario"; done
}

# Names match anywhere, so other modules are skipped. One test turns compaction on, which a tiered topic refuses. The last
# four expect all records in one response, which ends with its segment.
TIERED=(clients:: consumers:: examples:: groups:: java_eos:: messaging:: orders:: share_letters:: shares:: transactions:: --
  --skip schemas:: --skip settings:: --skip oracle --skip explain:: --skip admin:: --skip rights:: --skip console:: --skip coordinators::
  --skip java_streams --skip the_demo --skip until_their_topic_takes_letters
  --skip reads_committed_records_no_others --skip dropped_duplicates_as_gaps --skip readers_see_what_is_decided --skip records_come_back_until)

# The tests of clients, with every topic tiered and nothing kept on disk.
long_tiered_suites() {
  # That a test has passed without tiering does not count here.
  local client clients tiered=(env -u CHECKS_PASSED scripts/tiered)
  # KafkaJS 1.16 fails on tiny segments without tiering too: it reads one for each long poll, and loses its session meanwhile.
  clients=$(scripts/matrix --list | grep -vx kafkajs-old) || return
  attempt "clients, tiered" "${tiered[@]}" scripts/test e2e "${TIERED[@]}"
  attempt "long tests of Java clients, tiered" "${tiered[@]}" scripts/test e2e --ignore-default-filter long_java_copiers long_java_groups long_java_members
  attempt "Kafka Streams, tiered" "${tiered[@]}" --period-ms 2000 scripts/test e2e --ignore-default-filter -E 'test(/^java_eos::.*java_streams/)'
  for client in $clients; do attempt "matrix of $client, tiered" "${tiered[@]}" scripts/matrix "$client"; done
  attempt "franz-go's tests, tiered" "${tiered[@]}" --period-ms 2000 scripts/suites kgo --no-record
}

long_restore() {
  local application slice python=(.tools/clients/bin/python -m)
  for slice in {1..10}; do
    attempt "restores of the bank, $slice of 10" env -u SEMEL_BIN_DIR "$SEMEL_BIN_DIR/semel" demo restore --rounds 10 --max-brokers 4
  done
  scripts/tools java javatests python minio || return
  attempt "a backup under faults" "${python[@]}" tests.backup.upkeep
  attempt "a backup with a long history" "${python[@]}" tests.backup.costs history
  attempt "a restore over a bad link" "${python[@]}" tests.backup.costs link
  for application in librdkafka streams; do
    attempt "restores of $application" "${python[@]}" tests.backup "$application" --rounds 10
    attempt "restores of $application from MinIO" "${python[@]}" tests.backup "$application" --minio
  done
}

long_year() {
  local seed last=${RELEASES[-1]}
  scripts/tools python minio "released:$last" || return
  for seed in 1 2 3; do attempt "year $seed" scripts/year --seed $seed --upgrade-from ".tools/released/$last"; done
}

long_kube() { scripts/kube short && scripts/kube long && { [[ -n ${KUBE_TEST_CONFIG:-} ]] || scripts/kube volumes; }; }

long_install() { tests/install/run; }

long_part() {
  local before=${#failed[@]}
  "long_${1/-/_}" && ((${#failed[@]} == before))
}

# Keeps the record of the last run if that had the same sources and programs, or if MODE is --resume.
open_record() { # MODE
  local folder=$TARGET/checks/long subject
  subject="$(work_tree) ${SEMEL_BIN_DIR:+$(cat "$SEMEL_BIN_DIR"/semel{,-broker} | cksum)}"
  mkdir -p "$folder"
  export CHECKS_PASSED=$folder/passed
  if [[ $1 == --resume ]] || { [[ $1 != --restart ]] && grep -qsxF "$subject" "$folder/subject"; }; then
    touch "$CHECKS_PASSED"
    sed -i '/^FAILED /d' "$CHECKS_PASSED"
    say "Resuming: $(wc -l <"$CHECKS_PASSED") checks have passed, and are left out. --restart repeats them."
  else
    : >"$CHECKS_PASSED"
  fi
  echo "$subject" >"$folder/subject"
}

stop_long() {
  local name left=()
  trap '' INT TERM
  for name in "${parts[@]}"; do has_passed "long $name" || left+=("$name"); done
  echo "UNFINISHED: ${left[*]}. The same command continues."
  mapfile -t -O "${#failed[@]}" failed < <(recorded_failures)
  verdict "${failed[@]}"
  exit "$UNFINISHED"
}

# share_time MINUTES PART...: runs each part for at most so long, and prints a line for each.
share_time() {
  local name code passed result results=() ending=0
  for name in "${@:2}"; do
    code=0 passed=$(wc -l <"$CHECKS_PASSED")
    scripts/test long --resume --minutes "$1" "$name" || code=$?
    case $code in
      0) result=passed ;;
      "$UNFINISHED") result=unfinished; ((ending)) || ending=$UNFINISHED ;;
      *) result=FAILED ending=1 ;;
    esac
    # The next part would forget them anyway.
    sed -i '/^FAILED /d' "$CHECKS_PASSED"
    results+=("$name: $result, $(($(wc -l <"$CHECKS_PASSED") - passed)) checks passed")
  done
  printf '%s\n' "${results[@]}"
  exit "$ending"
}

long() {
  local name minutes='' minutes_each='' mode='' failed=() parts=()
  while (($#)); do
    case $1 in
      --minutes) [[ ${2:-} =~ ^[1-9][0-9]*$ ]] || usage; minutes=$2; shift ;;
      --minutes-each) [[ ${2:-} =~ ^[1-9][0-9]*$ ]] || usage; minutes_each=$2; shift ;;
      --restart | --resume) [[ -z $mode ]] || usage; mode=$1 ;;
      *) [[ " ${LONG_PARTS[*]} " == *" $1 "* ]] || usage; parts+=("$1") ;;
    esac
    shift
  done
  [[ -z $minutes || -z $minutes_each ]] || usage
  # The end of the time is a Ctrl-C, on which every test stops its nodes.
  [[ -z $minutes ]] || exec timeout --preserve-status --signal INT --kill-after 2m "${minutes}m" scripts/test long ${mode:+"$mode"} "${parts[@]}"
  ((${#parts[@]})) || parts=("${LONG_PARTS[@]}")
  open_record "$mode"
  trap stop_long INT TERM
  if [[ -z ${SEMEL_BIN_DIR:-} ]]; then
    step "release build" cargo build --release --locked "${PROGRAMS[@]}"
    export SEMEL_BIN_DIR=$TARGET/release
  fi
  [[ -z $minutes_each ]] || share_time "$minutes_each" "${parts[@]}"
  for name in "${parts[@]}"; do attempt "long $name" long_part "$name"; done
  verdict "${failed[@]}"
  echo "PASSED: ${parts[*]}"
}
