# shellcheck shell=bash
run docs/how-to/logins/try-tls-and-two-listeners.sh
printed $'User:billing\n' 'broker 0 at localhost:9092' 'broker 0 at localhost:9094'

# The files that the examples of settings name.
mkdir etc
capture semel setup certificate kafka.example
cp -R kafka.example/tls etc/public
cp ca.crt etc/login-ca.crt
openssl rand -hex 32 >etc/node.secret
check() { SEMEL_NODE_ID=1 SEMEL_LOG_DIRS=logs SEMEL_CONTROLLERS=127.0.0.1:9191 capture semel-broker --config broker.toml --check-config; }
for example in listeners tokens; do
  sed "s|/etc/semel|$PWD/etc|" "$BLOCKS/docs/how-to/logins/$example.toml" >broker.toml
  check
done

# Token settings that let in more clients than intended get a warning.
printed 'accepts OAUTHBEARER without TLS'
{ printf 'tls.dir = "localhost/tls"\n[settings]\n'; grep -E 'mechanisms|secret' broker.toml; } >common.toml
cat common.toml "$BLOCKS/docs/how-to/identity-providers/google.toml" >broker.toml
check
if grep -E 'without TLS|Google accounts' "$OUTPUT"; then fail "a warning about the manual's settings"; fi
sed -i /required.claims/d broker.toml
check
printed 'accepts the tokens of all Google accounts'
