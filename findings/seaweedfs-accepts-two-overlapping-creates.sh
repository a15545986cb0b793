#!/usr/bin/env bash
# SeaweedFS 4.09 accepts both of two PUTs with "If-None-Match: *" if they overlap.
#
# Software:  SeaweedFS 4.09, from conda-forge
# Expected:  one of them gets 412, as when they are sent in turn, and as in 4.18.
# Observed:  "in turn: 200 412" and "overlapping: 200 200". The condition is checked when a request begins, and not again when
#            the object is stored. A test of conditional writes must therefore overlap them on purpose.
#
# Exits with 0 while this is so, and with 1 when it has changed. It needs micromamba and curl, and the ports 23801 to 23808.
set -eu
directory=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; rm -rf "$directory"' EXIT
cd "$directory"
micromamba create --yes --quiet --prefix "$PWD/conda" --override-channels --channel conda-forge seaweedfs=4.09 >/dev/null
conda/bin/weed server -s3 -ip=127.0.0.1 -dir=. -master.volumeSizeLimitMB=64 -volume.max=40 -s3.port.iceberg=0 \
  -s3.port=23801 -s3.port.grpc=23802 -master.port=23803 -master.port.grpc=23804 \
  -volume.port=23805 -volume.port.grpc=23806 -filer.port=23807 -filer.port.grpc=23808 >/dev/null 2>&1 &
url=http://127.0.0.1:23801/bucket
wait_for() { curl -sf --retry 90 --retry-delay 1 --retry-all-errors -o /dev/null -X PUT "$@"; }
wait_for "$url"
wait_for "$url/ready" -H 'Content-Type: text/plain' -d 1
# Takes a key and a delay in seconds before the body's last byte, and prints the status.
create() {
  local status
  exec 3<>/dev/tcp/127.0.0.1/23801
  printf 'PUT /bucket/%s HTTP/1.1\r\nHost: 127.0.0.1\r\nIf-None-Match: *\r\nContent-Length: 2\r\n\r\na' "$1" >&3
  sleep "$2"
  printf b >&3
  read -r _ status _ <&3
  echo "$status"
}
in_turn=$({ create a 0; create a 0; } | xargs)
overlapping=$({ create b 3 & sleep 1; create b 0; wait; } | xargs)
printf 'in turn: %s\noverlapping: %s\n' "$in_turn" "$overlapping"
[[ $in_turn == "200 412" && $overlapping == "200 200" ]]
