/** Tests the build that `npm pack` runs, on the files from which the container image is built. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, readFileSync, readdirSync, symlinkSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { gunzipSync } from "node:zlib";
import { ROOT, readText, repoPath } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const listFiles = (directory: string): readonly string[] =>
  readdirSync(directory, { recursive: true, encoding: "utf8" }).filter((name) => /\.\w*(?:js|ts)$/.test(name));

/** Builds of Node.js differ in their zlib, and so in the bytes of the dashboard's compressed files. */
const decompress = (text: string): string =>
  text.replaceAll(/(?<=")H4sI[\w+/=]+/g, (base64) => gunzipSync(Buffer.from(base64, "base64")).toString());

/** Omits the paths of bundled packages, which depend on where node_modules is, and the hashes in the names of chunks. */
function readPackage(root: string): ReadonlySet<string> {
  const dist = path.join(root, "dist");
  const normalize = (text: string): string =>
    decompress(text)
      .replaceAll(/^\/\/ \S*node_modules\/.*$/gm, "")
      .replaceAll(/-[\w-]{8}(?=\.c?js\b)/g, "");
  return new Set(listFiles(dist).map((name) => normalize(`${name}\n${readFileSync(path.join(dist, name), "utf8")}`)));
}

test("npm pack ships the same code from the image's build context as from a whole checkout", { timeout: 300_000 }, () => {
  const clone = temporaryDirectory();
  const filter = (file: string): boolean => !/(?:\.generated\.ts|-assets\.cjs|node_modules)$/.test(file);
  for (const name of readText(".dockerignore").match(/(?<=^!).+/gm)!)
    cpSync(repoPath(name), path.join(clone, name), { recursive: true, filter });
  symlinkSync(repoPath("node_modules"), path.join(clone, "node_modules"), "junction");
  const { scripts } = JSON.parse(readText("package.json")) as { readonly scripts: { readonly prepack: string } };
  execFileSync(process.execPath, scripts.prepack.split(" ").slice(1), { cwd: clone, stdio: "pipe" });
  const [packed, built] = [readPackage(clone), readPackage(ROOT)];
  assert.deepEqual(
    [...built].filter((file) => !packed.has(file)).map((file) => file.split("\n", 1)[0]),
    [],
  );
  assert.equal(packed.size, built.size);
});
