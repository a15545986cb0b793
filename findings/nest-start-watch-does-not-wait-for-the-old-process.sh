#!/usr/bin/env bash
# After an edit, `nest start --watch` starts the application while its previous process is still shutting down.
#
# Software:  @nestjs/cli 12.0.15, typescript 6.0.3, with Debian 12's dash as /bin/sh
# Expected:  As under `node --watch`, the new process starts once the old one has handled SIGTERM and exited.
# Observed:  The CLI waits only for the shell in between, which SIGTERM ends at once. With --no-shell, it waits for the application.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . @nestjs/cli@12.0.15 typescript@6.0.3 >/dev/null
mkdir src
echo '{ "compilerOptions": { "rootDir": "src", "outDir": "dist", "noCheck": true } }' >tsconfig.json
wait_for() { for _ in $(seq 600); do [[ $(wc -l <events) -ge $1 ]] && return; sleep 0.1; done; return 1; }
observe() {
  : >events
  cat >src/main.ts <<'SOURCE'
const record = (event) => require("node:fs").appendFileSync("events", event + "\n");
setInterval(() => {}, 1000);
process.on("SIGTERM", () => setTimeout(() => (record("exit"), process.exit()), 4000));
record("start");
SOURCE
  setsid node_modules/.bin/nest start --watch "$@" >/dev/null 2>&1 &
  wait_for 1 && sleep 2 && echo "record.edited = true;" >>src/main.ts && wait_for 3
  kill -KILL -- "-$!"
  paste -sd ' ' events
}
with_shell=$(observe)
without_shell=$(observe --no-shell)
echo "by default: $with_shell; with --no-shell: $without_shell"
[[ "$with_shell" == "start start exit" && "$without_shell" == "start exit start" ]]
