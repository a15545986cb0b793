#!/usr/bin/env bash
# With the Redis adapter, socketsJoin() and disconnectSockets() reach even the server's own sockets only after a round trip.
#
# Software:  @socket.io/redis-adapter 8.3.0, socket.io 4.8.4, ioredis 6.2.0, and a redis-server on the PATH
# Expected:  As with the built-in adapter, and as with its own emit(), local sockets are affected before the call returns.
# Observed:  Right after the calls, the socket is in no room and is still connected.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
cd "$folder"
redis-server --port 0 --unixsocket "$folder/redis.sock" --save "" >/dev/null &
trap 'kill $!; rm -rf "$folder"' EXIT
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . \
  @socket.io/redis-adapter@8.3.0 socket.io@4.8.4 socket.io-client@4.8.4 ioredis@6.2.0 >/dev/null
seen=$(node -e '
  const redis = () => new (require("ioredis"))(process.argv[1]);
  const observe = (options) => new Promise((resolve) => {
    const http = require("node:http").createServer().listen(0, "127.0.0.1", () =>
      require("socket.io-client")(`http://127.0.0.1:${http.address().port}`));
    const io = new (require("socket.io").Server)(http, options).on("connection", (socket) => {
      io.socketsJoin("room");
      const hasJoined = socket.rooms.has("room");
      io.disconnectSockets();
      resolve(`joined ${hasJoined}, disconnected ${socket.disconnected}`);
    });
  });
  const adapter = require("@socket.io/redis-adapter").createAdapter(redis(), redis());
  Promise.all([observe({}), observe({ adapter })]).then((outcomes) => {
    console.log(outcomes.join(" | "));
    process.exit();
  });' "$folder/redis.sock")
echo "built-in and Redis adapter: $seen"
[[ $seen == "joined true, disconnected true | joined false, disconnected false" ]]
