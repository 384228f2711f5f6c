# shellcheck shell=bash
printf '%s\n' process.roles=broker node.id=7 log.dirs=logs controller.quorum.voters=1@127.0.0.1:9191 log.retention.hours=24 >server.properties
run docs/reference/configuration/configuration.sh
printed 'node-id = 7' 'log.retention.hours = 24'
cp "$BLOCKS/docs/reference/configuration/files.toml" broker.toml
capture semel-broker --config broker.toml --check-config
printed 'controller-1:9191,controller-2:9191' 'log.cleanup.policy = compact,delete'

# The profile's hosts are this node, and its certificates are in this home.
export HOME=$PWD
echo '127.0.0.1 localhost broker-1 broker-2' >hosts
mount --bind hosts /etc/hosts
mkdir certs
new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc)
capture "${new[@]}" -subj /CN=ca -keyout ca.key -out certs/ca.crt
capture "${new[@]}" -subj /CN=semel -keyout certs/tls.key -out certs/tls.crt -CA certs/ca.crt -CAkey ca.key \
  -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1,DNS:broker-1,DNS:broker-2
serve node semel dev --tls-dir certs
semel topic create orders --tls-dir certs
run docs/reference/cli-usage/profiles.sh
printed orders
semel produce orders --json <"$BLOCKS/docs/reference/cli-usage/input-of-produce.json"
cp "$BLOCKS/docs/reference/cli-usage/profiles.toml" config/semel/profiles.toml
holds orders '42:{"amount": 40}'
