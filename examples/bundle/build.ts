/**
 * Bundles the application with esbuild into the given directory, and copies the engine's worker
 * files there:
 *
 *   node build.ts DIRECTORY && node DIRECTORY/application.js
 *
 * Without `bundle`, or with `external: ["d-engine"]`, nothing needs to be copied.
 */
import { copyFile, writeFile } from "node:fs/promises";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";

const outdir = path.resolve(process.argv[2] ?? "bundled");

await build({
  entryPoints: [fileURLToPath(new URL("application.ts", import.meta.url))],
  bundle: true,
  platform: "node",
  format: "esm",
  target: "node26",
  outdir,
});
for (const name of ["worker", "disk-worker"])
  await copyFile(fileURLToPath(import.meta.resolve(`d-engine/${name}`)), path.join(outdir, `${name}.mjs`));
// Makes Node.js load the bundle as an ES module regardless of its location.
await writeFile(path.join(outdir, "package.json"), JSON.stringify({ type: "module" }));
