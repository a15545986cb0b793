#!/usr/bin/env bash
# BullMQ rejects a job ID with one or three colons as "cannot contain :", but accepts one with exactly two.
#
# Software:  bullmq 6.9.0, ioredis 6.2.0, and a redis-server on the PATH
# Expected:  A colon is either allowed in a job ID or not.
# Observed:  "a:b" and "a:b:c:d" throw "Custom Id cannot contain :", and "a:b:c" is added.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
cd "$folder"
redis-server --port 0 --unixsocket "$folder/redis.sock" --save "" >/dev/null &
trap 'kill $!; rm -rf "$folder"' EXIT
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . bullmq@6.9.0 ioredis@6.2.0 >/dev/null
seen=$(node -e '
  const queue = new (require("bullmq").Queue)("q", { connection: { path: process.argv[1] } });
  const add = (jobId) => queue.add("job", {}, { jobId }).then(() => "added", (error) => error.message);
  Promise.all(["a:b", "a:b:c", "a:b:c:d"].map(add)).then((outcomes) => {
    console.log(outcomes.join(" | "));
    process.exit();
  });' "$folder/redis.sock")
echo "one, two and three colons: $seen"
[[ $seen == "Custom Id cannot contain : | added | Custom Id cannot contain :" ]]
