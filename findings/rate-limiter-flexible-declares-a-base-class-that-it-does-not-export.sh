#!/usr/bin/env bash
# The base class for custom stores of rate-limiter-flexible passes the type check, but is undefined at run time.
#
# Software:  rate-limiter-flexible 11.7.1
# Expected:  The README says that a new store must extend RateLimiterStoreAbstract, and types.d.ts exports that class, so
#            it can be imported from the package.
# Observed:  The package's index does not export it. It is available only from lib/, which has no type declarations.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix . rate-limiter-flexible@11.7.1 >/dev/null
declared=$(grep -c '^export class RateLimiterStoreAbstract ' node_modules/rate-limiter-flexible/types.d.ts)
seen=$(node -p '[
  typeof require("rate-limiter-flexible").RateLimiterStoreAbstract,
  typeof require("rate-limiter-flexible/lib/RateLimiterStoreAbstract"),
].join(" ")')
echo "declarations, export of the index, and export of lib/: $declared $seen"
[[ "$declared $seen" == "1 undefined function" ]]
