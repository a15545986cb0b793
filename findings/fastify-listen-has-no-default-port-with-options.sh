#!/usr/bin/env bash
# Fastify's listen() defaults to port 0 only if it gets no options at all.
#
# Software:  fastify 5.12.10
# Expected:  The types make `port` optional and document it as "Default to `0` (picks the first available open port)", so
#            listen({ host: "127.0.0.1" }) picks a free port, as listen() does.
# Observed:  listen() and listen({ host, port: 0 }) work. listen({ host }) rejects with ERR_INVALID_ARG_VALUE from node:net.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix . fastify@5.12.10 >/dev/null
grep -q 'Default to `0`' node_modules/fastify/types/instance.d.ts
seen=$(node -e '
  const listen = (options) => {
    const app = require("fastify")();
    return app.listen(options).then(() => "listens", (error) => error.code).finally(() => app.close());
  };
  Promise.all([undefined, { host: "127.0.0.1", port: 0 }, { host: "127.0.0.1" }].map(listen)).then((all) => console.log(all.join(" ")));')
echo "no options, host and port 0, and only a host: $seen"
[[ $seen == "listens listens ERR_INVALID_ARG_VALUE" ]]
