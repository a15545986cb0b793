#!/usr/bin/env bash
# A transaction that has only comparisons is answered by a member that has no majority.
#
# Software:  etcd 3.6.18
# Expected:  etcd's calls are linearizable unless a range asks for `serializable`. So a member that is cut off should not say whether a
#            comparison holds, for example "do I still own this lock?".
# Observed:  it answers from its own data. The same transaction with one plain range in a branch waits for a leader.
#
# Exits with 0 while this is so, and with 1 when it has changed. It needs Go and curl, and the ports 23791 to 23794.
set -eu
folder=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; rm -rf "$folder"' EXIT
cd "$folder"
{ go mod init finding && go get go.etcd.io/etcd/server/v3@v3.6.18 && go build -o etcd go.etcd.io/etcd/server/v3; } >/dev/null 2>&1
url=http://127.0.0.1:2379
for n in 1 2; do
  ./etcd --name "n$n" --listen-client-urls "$url$n" --advertise-client-urls "$url$n" --listen-peer-urls "$url$((n + 2))" \
    --initial-advertise-peer-urls "$url$((n + 2))" --initial-cluster "n1=${url}3,n2=${url}4" 2>/dev/null &
done
curl -sf --retry 30 --retry-delay 1 --retry-all-errors "${url}1/v3/kv/put" -d '{"key":"aw==","value":"dg=="}' >/dev/null
kill -9 $!
sleep 4
ask() { curl -s -m 3 "${url}1/v3/kv/txn" -d '{"compare":[{"key":"aw==","target":"VALUE","value":"dg=="}]'"$1}" || echo "no answer"; }
alone=$(ask "")
beside=$(ask ',"success":[{"request_range":{"key":"aw=="}}]')
echo "only a comparison: $alone"
echo "with a range:      $beside"
[[ $alone == *'"succeeded":true'* && $beside != *succeeded* ]]
