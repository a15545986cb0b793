#!/usr/bin/env bash
# In Redis, a key of rate-limiter-flexible that was blocked forever gets an expiry from its next request.
#
# Software:  rate-limiter-flexible 11.7.1, Redis 8.8 (REDIS_SERVER, or redis-server)
# Expected:  block(key, 0) blocks the key until it is deleted, whichever store is used.
# Observed:  That is so in memory. The Redis script gives a key without a TTL the limiter's duration.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
cd "$folder"
"${REDIS_SERVER:-redis-server}" --port 0 --unixsocket "$folder/redis.sock" --save "" >/dev/null &
trap 'kill $!; rm -rf "$folder"' EXIT
npm install --silent --no-audit --no-fund --prefix . rate-limiter-flexible@11.7.1 ioredis >/dev/null
seen=$(node --input-type=module -e '
  import { Redis } from "ioredis";
  import { RateLimiterMemory, RateLimiterRedis } from "rate-limiter-flexible";
  const options = { points: 5, duration: 60, storeClient: new Redis({ path: "redis.sock" }) };
  const seen = [];
  for (const limiter of [new RateLimiterMemory(options), new RateLimiterRedis(options)]) {
    await limiter.block("key", 0);
    seen.push(await limiter.consume("key").catch(({ msBeforeNext }) => msBeforeNext));
  }
  console.log(seen.join(" "));
  process.exit();
')
echo "msBeforeNext after a permanent block, in memory and in Redis: $seen"
[[ "$seen" == "-1 60000" ]]
