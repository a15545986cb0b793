#!/usr/bin/env bash
# Under Yarn's Plug'n'Play, a FileHandle cannot sync, even for an ordinary file outside any archive.
#
# Software:  Yarn 4.19.0
# Expected:  Yarn patches node:fs to read its archives, and other files behave as before.
# Observed:  fs.fsyncSync(handle.fd) works, but handle.sync() throws "Method not implemented."
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix tools @yarnpkg/cli-dist@4.19.0 >/dev/null
echo '{}' >package.json
export YARN_GLOBAL_FOLDER=$folder/global YARN_ENABLE_TELEMETRY=0
tools/node_modules/.bin/yarn install --no-immutable >/dev/null
seen=$(node -r ./.pnp.cjs -e '
  fs.promises.open("file", "w").then((handle) => (fs.fsyncSync(handle.fd), handle.sync()))
    .then(() => "synced", (error) => error.message).then(console.log);')
echo "handle.sync(): $seen"
[[ $seen == "Method not implemented." ]]
