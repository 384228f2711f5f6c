# shellcheck shell=bash
run docs/how-to/logins/try-tls-and-two-listeners.sh
printed $'User:billing\n' 'broker 0 at 127.0.0.1:9092' 'broker 0 at 127.0.0.1:9094'

# The files that the examples of settings name.
mkdir -p etc/public
# shellcheck disable=SC2086,SC2154  # The block has set it to several words.
capture $leaf -subj /CN=public -keyout etc/public/tls.key -out etc/public/tls.crt -addext subjectAltName=DNS:kafka.example
cp ca.crt etc/login-ca.crt
openssl rand -hex 32 >etc/node.secret
for example in listeners tokens; do
  sed "s|/etc/semel|$PWD/etc|" "$BLOCKS/docs/how-to/logins/$example.toml" >broker.toml
  SEMEL_NODE_ID=1 SEMEL_LOG_DIRS=logs SEMEL_CONTROLLERS=127.0.0.1:9191 capture semel-broker --config broker.toml --check-config
done
