# shellcheck shell=bash
# Reading docs/getting-started/install.md, and checking what its commands did.

die() { echo "install: $*" >&2; exit 1; }

# block HEADING LANGUAGE [N]: prints the N-th block of that language under the heading; by default the first. PAGE names another page.
block() {
  local page=${PAGE:-$ROOT/docs/getting-started/install.md}
  awk -v heading="$1" -v opening="\`\`\`$2" -v wanted="${3:-1}" '
    /^```/ { fenced = !fenced; printing = fenced && here && $0 == opening && ++seen == wanted; found += printing; next }
    !fenced && /^#/ { sub(/^#+ /, ""); here = $0 == heading }
    printing
    END { exit !found }' "$page" || die "$page has no block of $2 under \"$1\""
}

# manual HEADING [N]: runs that block in this shell.
manual() {
  local commands
  commands=$(block "$1" sh "${2:-1}")
  eval "$commands"
}

# expect TEXT COMMAND...: the command succeeds, and prints the text among others.
expect() {
  local text=$1 output
  shift
  output=$(set -e; "$@")
  [[ $output == *"$text"* ]] || die "$* must print \"$text\", and printed: $output"
}

# await LOG: waits until the program that writes there is ready.
await() {
  for _ in {1..2400}; do
    ! grep -qs '^semel[a-z-]* ready ' "$1" || return 0
    sleep 0.05
  done
  die "no ready line in $1: $(<"$1")"
}
