# shellcheck shell=bash
# Lines that begin a command: not those that continue one, nor the configuration file.
commands=$(sed '/<<EOF$/,/^EOF$/{/<<EOF$/!d}; /^ /d; /^done$/d' "$BLOCKS"/docs/how-to/secure-cluster/* | wc -l)
((commands <= 10)) || fail "the page has $commands commands"
run docs/how-to/secure-cluster/start-the-nodes.sh
run docs/how-to/secure-cluster/add-a-tenant.sh
run docs/how-to/secure-cluster/check-the-result.sh
printed healthy

# The tenant has only what the page gives it. The copy needs both coordinators.
mkdir tenant
cp ca.crt tenant
shop() { semel --tls-dir tenant --user shop --password-file shop.password "$@"; }
capture shop topic create shop.invoices
shop copy shop.events shop.invoices --group shop.copy --id shop.copy >copy.log 2>&1 &
await holds shop.invoices :42

refused() { if capture "${@:2}"; then fail "not refused: ${*:2}"; else printed "$1"; fi; }
refused AUTHORIZATION_FAILED shop topic create salaries
refused AUTHORIZATION_FAILED shop user set other --password-file shop.password
refused 'log in' semel --tls-dir tenant user set other --password-file shop.password
refused 'Failed to acquire metadata' kcat -L -m 1 -b localhost:9092 -X security.protocol=SSL -X ssl.ca.location=ca.crt
