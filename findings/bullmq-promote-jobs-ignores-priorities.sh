#!/usr/bin/env bash
# BullMQ's promoteJobs() ignores the priorities that Job.promote() keeps.
#
# Software:  bullmq 6.9.0, ioredis 6.2.0, and a redis-server on the PATH (8.8.0)
# Expected:  Promoting all delayed jobs is the same as promoting each.
# Observed:  A job with a priority is "prioritized" after promote(), but "waiting" after promoteJobs().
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
const add = () => queue.add("job", {}, { delay: 3_600_000, priority: 9 });
const [one, all] = [await add(), await add()];
await one.promote();
await queue.promoteJobs();
console.log(`promote: ${await one.getState()}; promoteJobs: ${await all.getState()}`);
process.exit();
EOF
seen=$(node main.mjs "$folder/redis.sock")
echo "$seen"
[[ $seen == "promote: prioritized; promoteJobs: waiting" ]]
