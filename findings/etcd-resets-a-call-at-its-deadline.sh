#!/usr/bin/env bash
# When the deadline of a waiting Lock call passes, etcd resets the stream instead of sending a status.
#
# Software:  etcd 3.6.18
# Expected:  trailers with grpc-status 4, DEADLINE_EXCEEDED.
# Observed:  "no status, HTTP/2 error code 8". gRPC maps that code, CANCEL, to CANCELLED, so a client must check its own clock to
#            report a timeout.
#
# Exits with 0 while this is so, and with 1 when it has changed. It needs Go, Node.js and curl, and the ports 23791 and 23792.
set -eu
directory=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$directory"' EXIT
cd "$directory"
{ go mod init finding && go get go.etcd.io/etcd/server/v3@v3.6.18 && go build -o etcd go.etcd.io/etcd/server/v3; } >/dev/null 2>&1
export url=http://127.0.0.1:23791
./etcd --listen-client-urls "$url" --advertise-client-urls "$url" --listen-peer-urls http://127.0.0.1:23792 2>/dev/null &
# Acquires the lock "k", which the next call then waits for.
curl -sf --retry 30 --retry-delay 1 --retry-all-errors "$url/v3/lock/lock" -d '{"name":"aw=="}' >/dev/null
outcome=$(node - <<'SCRIPT'
const session = require("node:http2").connect(process.env.url);
const headers = { ":method": "POST", ":path": "/v3lockpb.Lock/Lock", "content-type": "application/grpc", te: "trailers" };
const stream = session.request({ ...headers, "grpc-timeout": "500m" });
let status = "no status";
for (const event of ["response", "trailers"]) stream.on(event, (fields) => (status = `status ${fields["grpc-status"]}`));
stream.on("close", () => {
  console.log(`${status}, HTTP/2 error code ${stream.rstCode}`);
  session.close();
});
stream.resume().end(Buffer.from("\0\0\0\0\x03\x0a\x01k"));
SCRIPT
)
echo "$outcome"
[[ $outcome == "no status, HTTP/2 error code 8" ]]
