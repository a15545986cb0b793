#!/usr/bin/env bash
# `drizzle-kit push` 1.0 offers to drop schemas that the application's own schema never mentions, such as those of its libraries.
#
# Software:  drizzle-kit and drizzle-orm 1.0.0-rc.6, PGlite 0.6.4
# Expected:  Without schemaFilter, it manages only the schema "public", as version 0.31 does.
# Observed:  It asks to confirm the loss of another schema. With schemaFilter: ["public"], it leaves them alone.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --legacy-peer-deps --prefix . \
  drizzle-kit@1.0.0-rc.6 drizzle-orm@1.0.0-rc.6 @electric-sql/pglite@0.6.4 >/dev/null
node --input-type=module -e '
  import { PGlite } from "@electric-sql/pglite";
  const database = new PGlite("data");
  await database.exec("CREATE TABLE orders (id integer); CREATE SCHEMA library; CREATE TABLE library.jobs (id integer)");
  await database.close();
'
echo 'import { integer, pgTable } from "drizzle-orm/pg-core"; export const orders = pgTable("orders", { id: integer() });' >schema.mjs
plan() {
  echo "module.exports = { dialect: 'postgresql', driver: 'pglite', schema: './schema.mjs', dbCredentials: { url: 'data' }, $1 };" \
    >drizzle.config.js
  node_modules/.bin/drizzle-kit push --explain </dev/null 2>&1 | tail -n 6
}
unfiltered=$(plan "")
filtered=$(plan "schemaFilter: ['public']")
printf 'by default:\n%s\nwith schemaFilter:\n%s\n' "$unfiltered" "$filtered"
[[ "$unfiltered" == *"Confirm data loss"*library* && "$filtered" == *"No changes detected"* ]]
