#!/usr/bin/env bash
# X509Certificate.keyUsage of node:crypto names a different extension in Deno than in Node.js.
#
# Software:  Deno 2.9.6
# Expected:  as in Node.js, keyUsage lists the object identifiers of the extended key usages, such as 1.3.6.1.5.5.7.3.1 for a server.
# Observed:  Deno lists the names of the basic key usages. A check for server authentication therefore rejects every valid certificate
#            that has that extension. Read the extension from the certificate's raw bytes instead.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix . @deno/linux-x64-glibc@2.9.6 >/dev/null
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=server \
  -addext keyUsage=digitalSignature -addext extendedKeyUsage=serverAuth 2>/dev/null
cat >usage.mjs <<'EOF'
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
console.log(new X509Certificate(readFileSync("cert.pem")).keyUsage.join());
EOF
in_node=$(node usage.mjs)
in_deno=$(node_modules/@deno/linux-x64-glibc/deno run --allow-read usage.mjs)
echo "Node.js: $in_node; Deno: $in_deno"
[ "$in_node" = 1.3.6.1.5.5.7.3.1 ] && [ "$in_deno" = DigitalSignature ]
