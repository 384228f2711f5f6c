# shellcheck shell=bash
# Renews the certificates of the cluster on three hosts, and rotates its CA.
# shellcheck source=tests/e2e/manual/scripts/hosts.sh
. "$SOURCE/tests/e2e/manual/scripts/hosts.sh"

for host in semel-{1,2,3}; do new_host "$host"; done
run docs/how-to/three-hosts/2-create-the-files.sh
run_on docs/how-to/three-hosts/3-start-the-services.sh semel-{1,2,3}
for host in semel-{1,2,3}; do await_ready "$host" 929{0,1,2,3}; done
run docs/how-to/three-hosts/4-connect-from-the-workstation.sh

# serves TLS_DIR: whether every broker accepts a new connection with these files.
serves() {
  local host
  for host in semel-{1,2,3}; do capture semel --server "$host" --tls-dir "$1" whoami || return; done
}

# Another common name is refused, and the host keeps working.
mkdir mistake
cp ca.{crt,key} mistake
capture semel setup --dir mistake certificate semel-2
scp -r mistake/semel-2/tls root@semel-2:/etc/semel/
names_the_subject() { grep 'CN=semel-2.*not in semel.node.principals' <(semel cluster health); }
await names_the_subject
run docs/how-to/security/renew-certificates.sh
await semel cluster health

cp -R admin/tls old
run docs/how-to/security/rotate-the-ca.sh
serves admin/tls
# This client trusts both CAs, and has not been renewed yet.
cp ca.crt old
run docs/how-to/security/renew-certificates.sh
serves admin/tls
serves old
run docs/how-to/security/rotate-the-ca-2.sh
serves admin/tls
if serves old; then fail "the old CA is still trusted"; fi

# Open connections are not affected by any of this, so only a restart shows that the nodes accept each other.
on semel-1 'systemctl restart semel-{controller,broker,transaction-coordinator,group-coordinator}'
await_ready semel-1 929{0,1,2,3}
await semel cluster health
