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

# Replaces systemd on a host: runs a service as the user semel, with the command of its packaged unit.
systemctl() {
  local unit
  for unit in "${@:3}"; do
    case "$1 $2" in
      'enable --now')
        setpriv --reuid=semel --regid=semel --clear-groups "/var/lib/programs/$unit" --config "/etc/semel/${unit#semel-}.toml" \
          >"$HOSTS/../$HOSTNAME-$unit.log" 2>&1 &
        echo $! >"/etc/enabled/$unit"
        ;;
      'disable --now')
        kill "$(<"/etc/enabled/$unit")"
        while [[ -e /proc/$(<"/etc/enabled/$unit")/exe ]]; do sleep 0.1; done
        rm "/etc/enabled/$unit"
        ;;
      *) return 1 ;;
    esac
  done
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
export -f systemctl boot

# on HOST COMMAND: runs a shell command there.
on() { nsenter --target "$(<"$HOSTS/$1/pid")" --net --pid --mount --uts env -u HOSTNAME bash -euo pipefail -c "$2"; }

# run_on ID HOST...: runs a block on each host.
run_on() {
  local host
  for host in "${@:2}"; do capture on "$host" ". '$BLOCKS/$1'"; done
}

# new_host HOST: starts a host with empty disks, the user semel, and the certificate from ./HOST/tls.
new_host() {
  local root=$HOSTS/$1
  rm -rf "$root"
  mkdir -p "$root"/etc/{semel,enabled} "$root"/lib/{semel,programs}
  printf 'root:x:0:0::/:\nsemel:x:900:900::/:\n' >"$root/etc/passwd"
  printf 'root:x:0:\nsemel:x:900:\n' >"$root/etc/group"
  echo 'hosts: files' >"$root/etc/nsswitch.conf"
  chown 900:900 "$root/lib/semel"
  cp "$HOSTS/names" "$root/etc/hosts"
  cp -r "$1/tls" "$root/etc/semel"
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
