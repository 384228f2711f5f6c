# Sourced by the scripts beside it.

say() { echo "$*" >&2; }

# need_rust: rustup's cargo, or how to get it. The toolchain that rust-toolchain.toml names installs itself through it.
need_rust() {
  [[ ! -f $HOME/.cargo/env ]] || . "$HOME/.cargo/env"
  if ! command -v cargo >/dev/null 2>&1; then
    say "Rust is missing. Install rustup, either from your distribution (apt-get install rustup) or as https://rustup.rs says,"
    say "then run this again: the toolchain that Semel names in rust-toolchain.toml installs itself."
    exit 1
  fi
  # rustc's allocator then uses huge pages, which spares most of its page faults.
  [[ ! -d /sys/kernel/mm/transparent_hugepage ]] || export MALLOC_CONF=${MALLOC_CONF-thp:always,metadata_thp:always}
  # Rust links with the system's C compiler.
  if ! command -v cc >/dev/null 2>&1; then
    if [[ $(id -u) == 0 ]] && command -v apt-get >/dev/null 2>&1; then
      { apt-get update -q && apt-get install -y -q gcc libc6-dev; } >&2
    else
      say "a C compiler is missing: apt-get install gcc libc6-dev"
      exit 1
    fi
  fi
}

# cpu_seconds PID: the processor time of the commands that this shell has waited for.
cpu_seconds() { awk -v ticks="$(getconf CLK_TCK)" '{ print int(($16 + $17) / ticks) }' "/proc/$1/stat" 2>/dev/null || echo 0; }

# step NAME COMMAND...: runs it, tells how long it took, keeps its exit code.
step() {
  local name=$1 begin=$SECONDS shell=$BASHPID cpu code=0; shift
  cpu=$(cpu_seconds "$shell")
  echo "=== $name"
  "$@" || code=$?
  echo "=== $name: $((SECONDS - begin)) s, $(($(cpu_seconds "$shell") - cpu)) CPU-seconds$( ((code == 0)) || echo ", FAILED ($code)")"
  return "$code"
}

# verdict [NAME...]: ends the script with a failure if any part is named.
verdict() { (($# == 0)) || { printf 'FAILED: %s\n' "$@"; exit 1; }; }

# What a release build makes: every program of Semel's, as arguments for cargo.
PROGRAMS=(-p semel)

# The commits of the releases, the oldest first. docs/how-to/upgrade.md has their names.
RELEASES=(c12d60a 831b725 58d75ff2 80d608e6)
