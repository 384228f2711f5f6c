# shellcheck shell=bash
# Runs checks, and records those that pass in the file that CHECKS_PASSED names. A later run with the same file leaves them out, so
# it repeats only what failed or did not finish. Sourced by scripts/test and .ci/run, after scripts/lib.sh.

# shellcheck disable=SC2034 # for those scripts
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# nextest handles Ctrl-C itself, so the shell would go on to the next check.
trap 'exit 130' INT

# That file also has a line "FAILED NAME" for each failure, which an interrupted run would otherwise forget.
recorded_failures() { sed -n 's/^FAILED //p' "$CHECKS_PASSED" | sort -u; }

has_passed() { [[ -n ${CHECKS_PASSED:-} ]] && grep -qsxF -- "$1" "$CHECKS_PASSED"; }

# check NAME COMMAND...: a step, unless it has passed before.
check() {
  ! has_passed "$1" || return 0
  step "$@" && echo "$1" >>"${CHECKS_PASSED:-/dev/null}"
}

# attempt NAME COMMAND...: a check whose failure is only added to `failed`, so that one run reports everything.
attempt() { check "$@" || failed+=("$1"); }

nextest() { "$ROOT/.tools/bin/cargo-nextest" nextest "$1" --locked "${@:2}"; }

# run_tests ARG...: `nextest run`, in which each test is a check.
run_tests() {
  [[ -n ${CHECKS_PASSED:-} ]] || { nextest run "$@"; return; }
  local listed left
  listed=$(nextest list --message-format oneline --color never "$@") || return
  [[ -n $listed ]] || { say "no test matches: $*"; return 1; }
  mapfile -t left < <(grep -vxFf "$CHECKS_PASSED" <<<"$listed" | cut -s -d ' ' -f 2)
  ((${#left[@]})) || return 0
  nextest run --status-level pass --color never "$@" -- --exact "${left[@]}" 2>&1 | record_tests
}

# Line by line, so that a run which is killed keeps its results.
record_tests() {
  local line interrupted=''
  # An interrupted nextest still reports its running tests.
  trap '' INT TERM
  while IFS= read -r line; do
    if [[ $line =~ ^\ +(PASS|LEAK)\ \[.*\ (semel[^ ]*\ [^ ]+)$ ]]; then
      echo "${BASH_REMATCH[2]}" >>"$CHECKS_PASSED"
      [[ ${NEXTEST_STATUS_LEVEL:-} != slow ]] || continue
    elif [[ $line =~ ^\ +Cancelling\ due\ to ]]; then
      interrupted=yes
    elif [[ -z $interrupted && $line =~ ^\ +(FAIL|TIMEOUT|ABORT|SIG)[^[]*\[.*\ (semel[^ ]*\ [^ ]+)$ ]]; then
      echo "FAILED ${BASH_REMATCH[2]}" >>"$CHECKS_PASSED"
    fi
    printf '%s\n' "$line"
  done
}

# Prints git's id of the work tree as it is, with the files that are not added yet.
work_tree() (
  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
  cp -p "$(git rev-parse --git-path index)" "$scratch/index" || exit
  export GIT_INDEX_FILE=$scratch/index
  git add --all && git write-tree
)

# in_background LOG COMMAND...: starts it in a process group of its own, which an early end of this script ends.
in_background() {
  background_log=$1
  set -m
  "${@:2}" >"$background_log" 2>&1 </dev/null &
  background=$!
  set +m
  trap 'kill -- "-$background" 2>/dev/null || true' EXIT
}

# Waits for that command, and prints its output.
await_background() {
  local code=0
  wait "$background" || code=$?
  trap - EXIT
  cat "$background_log"
  return "$code"
}

# yielding COMMAND...: at the lowest priority, so that it gets the processor while tests wait.
yielding() (renice -n 19 -p "$BASHPID" >/dev/null && "$@")
