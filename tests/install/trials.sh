#!/usr/bin/env bash
# The trial that the argument names. `run` starts it in namespaces of its own, in the directory where the manual's commands begin.
set -euo pipefail
# shellcheck source=tests/install/lib.sh
. "$ROOT/tests/install/lib.sh"
[[ $$ == 1 ]] || die "trials change the system that they see: start them by tests/install/run"
ROLES=(controller broker transaction-coordinator group-coordinator registry)

transaction() { expect 'order 1' manual "Checking an installation"; }

# schema: registers one at the default port, and reads it back.
schema() {
  semel schema register invoices-value - <<<'{"type": "record", "name": "Invoice", "fields": []}'
  expect Invoice semel schema show invoices-value
}

# bank: the README's demo, on separate processes of the installed programs. The quick trial leaves it to the bank's own test.
bank() { [[ $IS_QUICK == true ]] || (cd "$(mktemp -d)" && expect books=exact semel demo bank --seconds 30); }

# cluster_files DIR DATA: the files of a cluster of one of each role, on the default ports.
cluster_files() {
  local role
  echo "data = '$2/controller'" >"$1/controller.toml"
  printf '%s\n' "node-id = 1" "log-dirs = ['$2/broker']" "kafka.advertised = 'localhost:9092'" >"$1/broker.toml"
  for role in "${ROLES[@]:2:2}"; do echo "checkpoints = '$2/$role'" >"$1/$role.toml"; done
  : >"$1/registry.toml"
  for role in "${ROLES[@]:1}"; do echo "controllers = ['127.0.0.1:9191']" >>"$1/$role.toml"; done
}

trial_cargo() {
  local role
  PATH=$CARGO_INSTALL_ROOT/bin:$PATH
  mkdir cluster
  cluster_files cluster "$PWD/cluster"
  for role in "${ROLES[@]}"; do "$CARGO_INSTALL_ROOT/bin/semel-$role" --config "cluster/$role.toml" >"cluster/$role.log" 2>&1 & done
  for role in "${ROLES[@]}"; do await "cluster/$role.log"; done
  expect "$CARGO_INSTALL_ROOT/bin/semel" command -v semel
  transaction
  schema
  bank
}

trial_program() {
  "$BUILT/semel" dev >node.log 2>&1 &
  await node.log
  expect $'from a transaction\nfrom the outbox' cargo run --quiet
}

# example FROM TO RESULT: an order in one topic must lead to that record in the other, through the example under HEADING.
example() {
  semel dev --data "$(mktemp -d -p "$SCRATCH")" >node.log 2>&1 &
  await node.log
  manual "Create the topics"
  echo 80 | semel produce "$1"
  manual "$HEADING" 2 &
  expect "$3" timeout 180 semel consume "$2" --isolation committed --count 1
}
trial_kafka_example() { example payments receipts 'received 80'; }
trial_grpc_example() { example orders invoices 'invoice for 80'; }

# documents DIR: the manual, the examples and proto/ are there without build products, and the manual's relative links lead to files.
documents() {
  local page link
  diff -r "$ROOT/proto" "$1/proto"
  ls "$1"/{README,CHANGELOG,SECURITY,docs/README,docs/examples/README}.md "$1"/docs/examples/{kafka/go/go.sum,grpc/typescript/package-lock.json}
  [[ -z $(find "$1/docs" -name node_modules -o -name dist -o -name __pycache__ -o -name '*.pb.go' | tee /dev/stderr) ]]
  while IFS=: read -r page link; do
    [[ -e ${page%/*}/$link ]] || die "$page links to $link, which is not in the package"
  done < <(grep -roP --include='*.md' '\]\(\K[^\s)#:]+(?=[#)])' "$1"/*.md "$1/docs" "$1/crates")
}

# overlay TRIAL: goes on with that trial in a writable copy of this system.
overlay() {
  local top=$SCRATCH/overlay path
  mkdir -p "$top"
  mount -t tmpfs overlay "$top"
  mkdir "$top"/{upper,work,root}
  mount -t overlay overlay -o "lowerdir=/,upperdir=$top/upper,workdir=$top/work" "$top/root"
  mount -t proc proc "$top/root/proc"
  mount --rbind /dev "$top/root/dev"
  # Without the sockets of this machine's own services.
  mount -t tmpfs run "$top/root/run"
  for path in "$ROOT" "$PWD"; do mkdir -p "$top/root$path" && mount --bind -o ro "$path" "$top/root$path"; done
  mkdir -p "$top/root/run/systemd/system"
  mv "$top/root/usr/bin/systemctl" "$top/root/usr/bin/systemctl.real"
  cp "$ROOT/tests/install/systemctl" "$top/root/usr/bin/systemctl"
  # Slim systems drop man pages and documents from every package; and no trial needs an index of all man pages.
  rm -f "$top"/root/etc/dpkg/dpkg.cfg.d/* "$top/root/var/lib/man-db/auto-update"
  exec unshare --root="$top/root" --wd="$PWD" env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin "$0" "$1"
}

# installed PREFIX: all that the manual lists is there, and valid.
installed() {
  local role
  for role in "${ROLES[@]}"; do
    expect "semel-$role $VERSION" "$1/bin/semel-$role" --version
    expect 'check\-config' zcat -f "$1/share/man/man1/semel-$role".1*
    "semel-$role" --config "/etc/semel/$role.toml" --check-config >/dev/null
  done
  expect 'partitions' zcat -f "$1"/share/man/man1/semel-topic-create.1*
  expect 'semel' bash -c ". $1/share/bash-completion/completions/semel && complete -p semel"
  documents "$1/share/doc/semel"
  expect 'Apache License' cat "$1/share/doc/semel/LICENSE"
  expect 'Mozilla Public License' cat "$1/share/doc/semel/THIRD-PARTY-LICENSES"
  # Only a controller has Raft, and only the command line speaks SQL.
  expect 'pkg:cargo/raft@' cat "$1/share/sbom/semel-controller.cdx.json"
  ! grep -E 'pkg:cargo/(raft|sqlx)@' "$1/share/sbom/semel-broker.cdx.json" || die "the broker's bill names what it does not link"
  # It exits with 0 after most complaints.
  [[ -z $(systemd-analyze verify --man=no --recursive-errors=no "$1"/lib/systemd/system/semel-*.service 2>&1 | tee /dev/stderr) ]]
}

trial_archive() { overlay archive_installed; }
trial_archive_installed() {
  manual "From the archive"
  installed /usr/local
  manual "Running under systemd" 1
  transaction
  schema
  expect semel stat -c %U /var/lib/semel/dev
  systemctl stop semel-dev
  bank
}

trial_deb() { overlay deb_installed; }
trial_deb_installed() {
  manual "From the Debian package"
  installed /usr
  expect 'libc6 (>=' dpkg-query --show "--showformat=\${Depends}" semel
  cluster_files /etc/semel /var/lib/semel
  manual "Running under systemd" 2
  manual "Running under systemd" 3
  transaction
  schema
  bank
  dpkg --install semel_*.deb
  expect localhost:9092 cat /etc/semel/broker.toml
  expect 'order 1' semel consume invoices --from beginning --isolation committed --count 1
  dpkg --purge semel
  [[ ! -e /etc/semel && ! -e /usr/bin/semel && ! -L /etc/systemd/system/multi-user.target.wants/semel-broker.service ]]
  [[ ! -e /run/semel-registry.pid && ! -L /etc/systemd/system/multi-user.target.wants/semel-registry.service ]]
  expect semel stat -c %U /var/lib/semel/broker/invoices-0
  # Only a broker that was stopped in order writes this.
  [[ -e /var/lib/semel/broker/.kafka_cleanshutdown ]]
}

# Stands in for Docker's `load -i FILE` and `run … IMAGE`.
docker() {
  local container entry
  if [[ $1 == load ]]; then
    buildah pull --quiet "docker-archive:$3"
  else
    container=$(buildah from --pull=never "${*: -1}")
    mapfile -t entry < <(buildah inspect --format '{{range .OCIv1.Config.Entrypoint}}{{println .}}{{end}}' "$container" | grep .)
    buildah run --isolation=chroot "$container" -- "${entry[@]}" >"$SCRATCH/container.log" 2>&1 &
    await "$SCRATCH/container.log"
  fi
}

trial_image() {
  PATH=$BUILT:$PATH
  manual "One node in a container"
  transaction
  schema
  # A mapped port does not reach a container's loopback.
  expect 0.0.0.0:9092 ss -Hltn
  expect 0.0.0.0:9190 ss -Hltn
}

# scripts/kube installs such a package in a cluster.
trial_chart() {
  PATH=$ROOT/.tools/bin:$PATH
  helm template semel "semel-$VERSION.tgz" --kube-version=1.37.0 --namespace=log | diff - "$ROOT/helm/semel/tests/golden/default.yaml"
}

ip link set lo up
"trial_$1"
