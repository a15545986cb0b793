/** Limits what a user installs beside the package. */
import assert from "node:assert/strict";
import { readdirSync, statSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { readText, repoPath } from "../support/paths.ts";

const PACKAGES_MAX = 10;
const BYTES_MAX = 2_000_000;
/** A file system allocates whole blocks. */
const BLOCK_BYTES = 4_096;

test("an install adds at most 10 packages and 2 MB to our own", (context) => {
  const { packages } = JSON.parse(readText("package-lock.json")) as {
    readonly packages: Readonly<Record<string, { readonly dev?: boolean }>>;
  };
  const installed = Object.keys(packages).filter((name) => name !== "" && packages[name]!.dev !== true);
  const bytes = installed
    .flatMap((name) => readdirSync(repoPath(name), { recursive: true, encoding: "utf8" }).map((file) => path.join(name, file)))
    .map((file) => statSync(repoPath(file)))
    .reduce((sum, stats) => sum + (stats.isFile() ? Math.ceil(stats.size / BLOCK_BYTES) * BLOCK_BYTES : 0), 0);
  context.diagnostic(`${installed.length} packages, ${bytes} bytes`);
  assert.ok(installed.length > 0 && installed.length <= PACKAGES_MAX, installed.join(", "));
  assert.ok(bytes <= BYTES_MAX, `${bytes} bytes`);
});

test("npm installs no peer dependency by itself", () => {
  const { peerDependencies, peerDependenciesMeta } = JSON.parse(readText("package.json")) as {
    readonly peerDependencies: object;
    readonly peerDependenciesMeta: Readonly<Record<string, { readonly optional?: boolean }>>;
  };
  assert.deepEqual(
    Object.keys(peerDependencies).filter((name) => peerDependenciesMeta[name]?.optional !== true),
    [],
  );
});
