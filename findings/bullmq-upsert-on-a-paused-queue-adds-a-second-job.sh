#!/usr/bin/env bash
# Upserting a BullMQ scheduler again adds a second job while the queue is paused.
#
# Software:  bullmq 6.9.0, ioredis 6.2.0, and a redis-server on the PATH (8.8.0)
# Expected:  An upsert replaces the scheduler's job that has not started.
# Observed:  Two upserts leave one job on a running queue, and two on a paused one.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
cd "$folder"
redis-server --port 0 --unixsocket "$folder/redis.sock" --save "" >/dev/null &
trap 'kill $!; rm -rf "$folder"' EXIT
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . bullmq@6.9.0 ioredis@6.2.0 >/dev/null
cat >main.mjs <<'EOF'
import { Queue } from "bullmq";
const connection = { path: process.argv[2] };
const queue = new Queue("q", { connection });
const counts = [];
for (const isPaused of [false, true]) {
  if (isPaused) await queue.pause();
  await queue.upsertJobScheduler("s", { every: 3_600_000 });
  await queue.upsertJobScheduler("s", { every: 3_600_000 });
  counts.push(await queue.count());
  await queue.obliterate();
}
console.log(`running: ${counts[0]}; paused: ${counts[1]}`);
process.exit();
EOF
seen=$(node main.mjs "$folder/redis.sock")
echo "$seen"
[[ $seen == "running: 1; paused: 2" ]]
