#!/usr/bin/env bash
# BullMQ creates a job's AbortSignal only if the processor declares three parameters, so a generic wrapper disables cancellation.
#
# Software:  bullmq 6.9.0, ioredis 6.2.0, and a redis-server on the PATH (8.8.0)
# Expected:  A wrapper that forwards all of its arguments, as one for logging or tracing does, also forwards the signal.
# Observed:  The wrapped processor gets undefined, and cancelJob() returns false although the job is running.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
cd "$folder"
redis-server --port 0 --unixsocket "$folder/redis.sock" --save "" >/dev/null &
trap 'kill $!; rm -rf "$folder"' EXIT
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . bullmq@6.9.0 ioredis@6.2.0 >/dev/null
cat >main.mjs <<'EOF'
import { once } from "node:events";
import { Queue, Worker } from "bullmq";
const connection = { path: process.argv[2] };
const results = [];
for (const name of ["direct", "wrapped"]) {
  await new Queue(name, { connection }).add("job", {});
  const processor = async (job, token, signal) => `canceled ${worker.cancelJob(job.id)}, aborted ${signal?.aborted}`;
  const worker = new Worker(name, name === "direct" ? processor : (...args) => processor(...args), { connection });
  const [, result] = await once(worker, "completed");
  results.push(`${name}: ${result}`);
}
console.log(results.join("; "));
process.exit();
EOF
seen=$(node main.mjs "$folder/redis.sock")
echo "$seen"
[[ $seen == "direct: canceled true, aborted true; wrapped: canceled false, aborted undefined" ]]
