#!/usr/bin/env bash
# Within Node.js 24, response.write() stopped producing one HTTP chunk per call, which clients of etcd's JSON gateway rely on.
#
# Software:  Node.js 24.16.0 and 24.24.0, on Linux
# Expected:  Two calls of write() send two chunks, unless the application has called cork().
# Observed:  24.16.0 sends two. 24.24.0 joins the writes of one tick into one chunk, and sends two only if the socket is corked
#            first. Python's etcd3-py then fails with a JSONDecodeError on a watch's first two messages.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
arch=$(node -p process.arch)
npm install --silent --no-audit --no-fund --ignore-scripts --no-bin-links --prefix . \
  "older@npm:node-linux-$arch@24.16.0" "newer@npm:node-linux-$arch@24.24.0" >/dev/null
cat >chunks.cjs <<'JS'
const server = require("node:http").createServer((_request, response) => {
  if (process.argv[2] === "corked") response.socket.cork();
  response.write('{"n":1}\n');
  response.write('{"n":2}\n');
  setImmediate(() => response.end());
});
server.listen(0, "127.0.0.1", async () => {
  const socket = require("node:net").connect(server.address().port, "127.0.0.1");
  socket.write("GET / HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n");
  const text = Buffer.concat(await socket.toArray()).toString();
  console.log(text.match(/\r\n[\da-f]+\r\n\{/g).length);
  server.close();
});
JS
count() { "node_modules/$1/bin/node" chunks.cjs "$2"; }
seen="$(count older plain) $(count newer plain) $(count newer corked)"
echo "chunks on 24.16.0, on 24.24.0, and on 24.24.0 with a corked socket: $seen"
[ "$seen" = "2 1 2" ]
