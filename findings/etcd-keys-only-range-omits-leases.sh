#!/usr/bin/env bash
# A range with keys_only omits the leases of its keys in etcd 3.7.
#
# Software:  etcd 3.7.4
# Expected:  only the values are left out, as in 3.6.
# Observed:  "full: lease 7" and "keys only: no lease", although the key is attached to lease 7. A client that recognizes the
#            candidates of a lock by their leases must therefore read their values too.
#
# Exits with 0 while this is so, and with 1 when it has changed. It needs Go and curl, and the ports 23791 and 23792.
set -eu
directory=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$directory"' EXIT
cd "$directory"
{ go mod init finding && go get go.etcd.io/etcd/server/v3@v3.7.4 && go build -o etcd go.etcd.io/etcd/server/v3; } >/dev/null 2>&1
url=http://127.0.0.1:23791
./etcd --listen-client-urls "$url" --advertise-client-urls "$url" --listen-peer-urls http://127.0.0.1:23792 2>/dev/null &
call() { curl -sf --retry 30 --retry-delay 1 --retry-all-errors "$url/v3/$1" -d "$2"; }
call lease/grant '{"ID":7,"TTL":60}' >/dev/null
call kv/put '{"key":"aw==","value":"dg==","lease":7}' >/dev/null
lease() { if call kv/range "$1" | grep -q '"lease":"7"'; then echo "lease 7"; else echo "no lease"; fi; }
full=$(lease '{"key":"aw=="}')
keys=$(lease '{"key":"aw==","keys_only":true}')
printf 'full: %s\nkeys only: %s\n' "$full" "$keys"
[[ $full == "lease 7" && $keys == "no lease" ]]
