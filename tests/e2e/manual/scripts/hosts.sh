# shellcheck shell=bash
# Simulates the hosts semel-1 to semel-4 on a bridge inside the test's network namespace. Each host has its own address, name, processes,
# /etc and /var/lib. The calling shell is the workstation.
HOSTS=$PWD/hosts
mkdir "$HOSTS"
ip link add name lan address 02:00:00:00:01:00 type bridge
ip address add 192.0.2.100/24 dev lan
ip link set lan up
{
  echo 127.0.0.1 localhost
  for number in 1 2 3 4; do echo "192.0.2.$number semel-$number"; done
} >"$HOSTS/names"
mount --bind "$HOSTS/names" /etc/hosts
export no_proxy='*'

# start_unit UNIT: runs a service as the user semel, with the command and the environment file of its packaged unit.
start_unit() {
  local variables=()
  [[ ! -e /etc/default/$1 ]] || mapfile -t variables <"/etc/default/$1"
  env -i "${variables[@]}" setpriv --reuid=semel --regid=semel --clear-groups "/var/lib/programs/$1" --config "/etc/semel/${1#semel-}.toml" \
    >>"$HOSTS/../$HOSTNAME-$1.log" 2>&1 &
  echo $! >"/etc/enabled/$1"
}

stop_unit() {
  kill "$(<"/etc/enabled/$1")"
  while [[ -e /proc/$(<"/etc/enabled/$1")/exe ]]; do sleep 0.1; done
  rm "/etc/enabled/$1"
}

# Replaces systemd on a host.
systemctl() {
  local unit
  case "$1 $2" in
    'enable --now') for unit in "${@:3}"; do start_unit "$unit"; done ;;
    'disable --now') for unit in "${@:3}"; do stop_unit "$unit"; done ;;
    'restart '*)
      # The units' After= makes them stop in the reverse order.
      for unit in $(printf '%s\n' "${@:2}" | tac); do stop_unit "$unit"; done
      for unit in "${@:2}"; do start_unit "$unit"; done
      ;;
    *) return 1 ;;
  esac
}

# Replace `ssh root@HOST COMMAND` and `scp [-r] SOURCE root@HOST:/etc/PATH` on the workstation.
ssh() { on "${1#root@}" "${*:2}"; }
scp() {
  local target=${*: -1}
  target=${target#root@}
  cp "${@:1:$#-1}" "$HOSTS/${target/:/}"
}

# The first process of a host.
boot() {
  echo "$1" >/proc/sys/kernel/hostname
  mount --bind "$HOSTS/$1/lib" /var/lib
  # The user semel may have no access to the work tree.
  mount --bind "$PROGRAMS" /var/lib/programs
  mount --bind "$HOSTS/$1/etc" /etc
  ip link set lo up
  touch "$HOSTS/$1/booted"
  exec sleep infinity
}
export HOSTS
export -f start_unit stop_unit systemctl boot

# on HOST COMMAND: runs a shell command there.
on() { nsenter --target "$(<"$HOSTS/$1/pid")" --net --pid --mount --uts env -u HOSTNAME bash -euo pipefail -c "$2"; }

# run_on ID HOST...: runs a block on each host.
run_on() {
  local host
  for host in "${@:2}"; do capture on "$host" ". '$BLOCKS/$1'"; done
}

# new_host HOST: starts a host with empty disks and the user semel.
new_host() {
  local root=$HOSTS/$1
  rm -rf "$root"
  mkdir -p "$root"/etc/{semel,default,enabled} "$root"/lib/{semel,programs}
  printf 'root:x:0:0::/:\nsemel:x:900:900::/:\n' >"$root/etc/passwd"
  printf 'root:x:0:\nsemel:x:900:\n' >"$root/etc/group"
  echo 'hosts: files' >"$root/etc/nsswitch.conf"
  chown 900:900 "$root/lib/semel"
  cp "$HOSTS/names" "$root/etc/hosts"
  power_on "$1"
}

# power_on HOST: also starts the services that are enabled there.
power_on() {
  unshare --net --uts --pid --fork --mount-proc bash -ec "boot $1" 2>"$1.log" &
  await rm "$HOSTS/$1/booted"
  pgrep -P $! >"$HOSTS/$1/pid"
  # A fixed MAC address keeps the other hosts' ARP entries valid.
  ip link add name "$1" type veth peer name eth0 address "02:00:00:00:00:0${1#semel-}" netns "$(<"$HOSTS/$1/pid")"
  ip link set "$1" master lan up
  on "$1" "ip address add 192.0.2.${1#semel-}/24 dev eth0; ip link set eth0 up; systemctl enable --now \$(ls /etc/enabled)"
}

# power_off HOST: removes the link first, so that the other hosts see timeouts instead of closed connections.
power_off() {
  ip link delete "$1"
  kill -9 "$(<"$HOSTS/$1/pid")"
}

# await_ready HOST PORT...
await_ready() {
  local port
  for port in "${@:2}"; do await curl -fsS "http://$1:$port/readyz"; done
}
