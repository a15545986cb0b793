#!/usr/bin/env bash
# Routes with the same groupId do not share a limit in @fastify/rate-limit.
#
# Software:  @fastify/rate-limit 11.3.0, fastify 5
# Expected:  The README says that groupId groups several routes, with a limit per group.
# Observed:  The ID is only appended to the key. Each route still has a store of its own, and so its own counters.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix . fastify@5 @fastify/rate-limit@11.3.0 >/dev/null
seen=$(node --input-type=module -e '
  import fastify from "fastify";
  import rateLimit from "@fastify/rate-limit";
  const app = fastify();
  await app.register(rateLimit);
  for (const url of ["/a", "/b"]) app.get(url, { config: { rateLimit: { max: 1, groupId: "group" } } }, () => "ok");
  const statuses = [];
  for (const url of ["/a", "/a", "/b"]) statuses.push((await app.inject(url)).statusCode);
  console.log(statuses.join(" "));
')
echo "/a, /a and /b with a limit of 1 for their group: $seen"
[[ "$seen" == "200 429 200" ]]
