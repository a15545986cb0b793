#!/usr/bin/env bash
# BullMQ's drain() takes a scheduler's waiting job off the queue if an ordinary job is ahead of it.
#
# Software:  bullmq 6.9.0, ioredis 6.2.0, and a redis-server on the PATH (8.8.0)
# Expected:  drain() spares the jobs of schedulers, as it does if theirs is the only one.
# Observed:  The scheduler's job then has the state "unknown", and the scheduler is still listed.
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
const results = [];
for (const hasOtherJob of [false, true]) {
  if (hasOtherJob) await queue.add("other", {});
  const job = await queue.upsertJobScheduler("s", { every: 3_600_000 });
  await queue.drain();
  results.push(`${await job.getState()} with ${await queue.getJobSchedulersCount()} scheduler`);
  await queue.obliterate();
}
console.log(`alone: ${results[0]}; behind a job: ${results[1]}`);
process.exit();
EOF
seen=$(node main.mjs "$folder/redis.sock")
echo "$seen"
[[ $seen == "alone: waiting with 1 scheduler; behind a job: unknown with 1 scheduler" ]]
