#!/usr/bin/env bash
# The memory and Redis storages of @nestjs/throttler treat blockDuration differently.
#
# Software:  @nestjs/throttler 6.8.0, @nest-lab/throttler-storage-redis 1.2.0, Redis 8.8 (REDIS_SERVER, or redis-server)
# Expected:  A key is allowed again once its block has ended, and a blockDuration of 0 denies without blocking.
# Observed:  That is so in memory. Redis keeps the count, so the first request after a block starts another one for as long as
#            the window lasts. With a blockDuration of 0, it fails the request that it should deny.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
cd "$folder"
"${REDIS_SERVER:-redis-server}" --port 0 --unixsocket "$folder/redis.sock" --save "" >/dev/null &
trap 'kill $!; rm -rf "$folder"' EXIT
npm install --silent --no-audit --no-fund --legacy-peer-deps --prefix . @nestjs/throttler@6.8.0 \
  @nest-lab/throttler-storage-redis@1.2.0 @nestjs/common@11 @nestjs/core@11 reflect-metadata rxjs ioredis >/dev/null
seen=$(node --input-type=module -e '
  import { setTimeout as sleep } from "node:timers/promises";
  import { ThrottlerStorageService } from "@nestjs/throttler";
  import { ThrottlerStorageRedisService } from "@nest-lab/throttler-storage-redis";
  const seen = [];
  for (const storage of [new ThrottlerStorageService(), new ThrottlerStorageRedisService({ path: "redis.sock" })]) {
    const hit = (key, blockMs) =>
      storage.increment(key, 600_000, 1, blockMs, "default").then(({ isBlocked }) => (isBlocked ? "denied" : "allowed"), () => "error");
    for (const [key, blockMs] of [["a", 100], ["a", 100], ["b", 0]]) await hit(key, blockMs);
    await sleep(300);
    seen.push(await hit("a", 100), await hit("b", 0));
  }
  console.log(seen.join(" "));
  process.exit();
')
echo "after a block, and over the limit without one; in memory, then in Redis: $seen"
[[ "$seen" == "allowed denied denied error" ]]
