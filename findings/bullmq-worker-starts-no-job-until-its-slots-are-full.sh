#!/usr/bin/env bash
# A BullMQ worker claims a job for each of its slots, one round trip at a time, before it starts the first.
#
# Software:  bullmq 6.9.0, ioredis 6.2.0, and a redis-server on the PATH (8.8.0)
# Expected:  A job's processor starts as soon as that job has been claimed.
# Observed:  With a backlog and a concurrency of 200, 200 jobs are active when the first processor is called.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
cd "$folder"
redis-server --port 0 --unixsocket "$folder/redis.sock" --save "" >/dev/null &
trap 'kill $!; rm -rf "$folder"' EXIT
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . bullmq@6.9.0 ioredis@6.2.0 >/dev/null
cat >main.mjs <<'EOF'
import { Queue, Worker } from "bullmq";
const connection = { path: process.argv[2] };
const queue = new Queue("q", { connection });
await queue.addBulk(Array.from({ length: 300 }, () => ({ name: "job", data: {} })));
let claimed = 0;
const atFirstStart = await new Promise((resolve) => {
  new Worker("q", async () => resolve(claimed), { connection, concurrency: 200 }).on("active", () => claimed++);
});
console.log(`claimed before the first start: ${atFirstStart}`);
process.exit();
EOF
seen=$(node main.mjs "$folder/redis.sock")
echo "$seen"
[[ $seen == "claimed before the first start: 200" ]]
