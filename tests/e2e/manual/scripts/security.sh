# shellcheck shell=bash
run docs/how-to/security/try-it.sh
printed ' 1 topics:' 'topic "orders"'
run docs/how-to/acls/grant-permissions.sh
printed billing- $'\nremoved '
run docs/how-to/acls/grant-permissions-2.sh
printed 'nothing to change' User:shop
run_failing docs/how-to/acls/how-a-request-is-decided.console
printed_as_shown docs/how-to/acls/how-a-request-is-decided.console
run docs/how-to/acls/enable-acls-on-a-running-cluster.sh
printed would_deny billing salaries
holds salaries :42
if echo 43 | capture semel --user billing --password-file billing.txt produce salaries; then fail "ACLs are not enforced again"; fi

run docs/how-to/acls/create-a-read-only-user.sh
printed $'\n42\n'
capture semel quota list
printed analyst
if capture semel acl explain analyst write --topic orders; then fail "a read-only user may write"; fi
printed denied

# A deleted user's ACLs and quotas stay, and the command says so.
capture semel user delete --yes analyst
printed deleted 'note: the name analyst still has' 'semel acl remove User:analyst --all' 'still has 1 quota'
capture semel user set intern --password-file billing.txt
capture semel user delete --yes intern
if grep -q note: "$OUTPUT"; then fail "a user without ACLs and quotas has a note"; fi
