#!/usr/bin/env bash
# @fastify/session no longer accepts the stores of express-session, such as connect-redis.
#
# Software:  @fastify/session 11.2.2, express-session 1.19.0, fastify 5
# Expected:  A store with get, set and destroy works with both libraries, as it long has.
# Observed:  Registration fails unless the store has compareAndSet, which saves a session only if its generation is unchanged.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix . fastify@5 @fastify/cookie@11 @fastify/session@11.2.2 express-session@1.19.0 >/dev/null
seen=$(node --input-type=module -e '
  import cookie from "@fastify/cookie";
  import session from "@fastify/session";
  import expressSession from "express-session";
  import fastify from "fastify";
  const app = fastify().register(cookie).register(session, { secret: "s".repeat(32), store: new expressSession.MemoryStore() });
  console.log(await app.ready().then(() => "accepted", (error) => error.message));
')
echo "registering a store of express-session: $seen"
[[ "$seen" == "the store must implement compareAndSet" ]]
