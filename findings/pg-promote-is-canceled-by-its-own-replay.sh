#!/usr/bin/env bash
# `SELECT pg_promote()` fails with a recovery conflict if the standby has a vacuum left to replay, and the promotion succeeds anyway.
#
# Software:  PostgreSQL 18.6, from conda-forge
# Expected:  It returns true once the standby is a primary, as it does on an idle cluster.
# Observed:  "ERROR:  canceling statement due to conflict with recovery", after max_standby_streaming_delay (30 s by default, and 2 s
#            here). The statement holds a snapshot while it waits, and the replay that it waits for must remove rows that the snapshot
#            can see. The server is a primary afterwards. With `wait => false`, the call returns true, and nothing delays the replay.
#
# Exits with 0 while this is so, and with 1 when it has changed. It needs micromamba. Run by root, it starts the servers as nobody.
set -eu
directory=$(mktemp -d /tmp/pg-promote-XXXXXX)
trap 'for each in primary waiting polling; do run pg_ctl stop -D $each -m immediate >/dev/null 2>&1 || true; done; rm -rf "$directory"' EXIT
chmod 777 "$directory"
cd "$directory"
micromamba create --yes --quiet --prefix "$PWD/conda" --override-channels --channel conda-forge postgresql=18.6 >/dev/null
export PGHOST=$directory PGUSER=test PGDATABASE=postgres
run() {
  if [[ $(id -u) == 0 ]]; then setpriv --reuid=65534 --regid=65534 --clear-groups "conda/bin/$1" "${@:2}"; else "conda/bin/$1" "${@:2}"; fi
}
start() { run pg_ctl start -D "$1" -l "$1.log" -o "-p $2 -k $directory -c listen_addresses= -c max_standby_streaming_delay=2s" >/dev/null; }
sql() { run psql -p "$1" -Atq -c "$2" 2>&1; }
wait_until() { for _ in {1..300}; do [[ $(sql "$1" "SELECT $2") == t ]] && return; sleep 0.1; done; return 1; }

run initdb -D primary -U test --no-sync --locale=C >/dev/null
start primary 1
sql 1 "CREATE TABLE leases AS SELECT 1 AS term"
# Takes a directory, a port and a call, and prints the first line of the call's result.
promote() {
  run pg_basebackup -p 1 -D "$1" --write-recovery-conf --checkpoint=fast --no-sync
  start "$1" "$2"
  # A pause stands in for a standby that lags. A promotion ends it.
  sql "$2" "SELECT pg_wal_replay_pause()" >/dev/null
  wait_until "$2" "pg_get_wal_replay_pause_state() = 'paused'"
  sql 1 "UPDATE leases SET term = term + 1"
  sql 1 "VACUUM leases"
  sql 1 "UPDATE leases SET term = term + 1"
  wait_until "$2" "pg_last_wal_receive_lsn() >= '$(sql 1 "SELECT pg_current_wal_flush_lsn()")'"
  sql "$2" "SELECT $3" | head -n 1
  wait_until "$2" "NOT pg_is_in_recovery()" && echo "and it is a primary"
}
waiting=$(promote waiting 2 "pg_promote()" | xargs)
polling=$(promote polling 3 "pg_promote(wait => false)" | xargs)
printf 'pg_promote(): %s\npg_promote(wait => false): %s\n' "$waiting" "$polling"
[[ $waiting == "ERROR: canceling statement due to conflict with recovery and it is a primary" && $polling == "t and it is a primary" ]]
