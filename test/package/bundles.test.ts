/** Checks the contents of the bundles in dist/. */
import assert from "node:assert/strict";
import { readFileSync, readdirSync, statSync } from "node:fs";
import { test } from "node:test";
import { bundledModules } from "../support/bundles.ts";
import { repoPath } from "../support/paths.ts";

const files = readdirSync(repoPath("dist"), { recursive: true, encoding: "utf8" })
  .filter((name) => /\.[cm]?js$/.test(name))
  .map((name) => repoPath(`dist/${name}`));

const filesMatching = (pattern: RegExp): readonly string[] => files.filter((file) => pattern.test(readFileSync(file, "utf8")));

test("nothing in the package changes a V8 flag or caches code by itself", () => {
  assert.notDeepEqual(filesMatching(/"node:v8"/), []);
  assert.deepEqual(filesMatching(/setFlagsFromString|createCachedData/), []);
});

test("the code is ASCII, and no license has a character for which V8 would store a whole file with two bytes each", () => {
  assert.deepEqual(filesMatching(/[^\0-\xff]/), []);
  assert.deepEqual(filesMatching(/^(?!Copyright).*[^\0-\x7f]/m), []);
});

test("only the CLI enables the compile cache", () => {
  assert.deepEqual(filesMatching(/enableCompileCache/), [repoPath("dist/cli/main.js")]);
});

test("the entry points share their code", () => {
  // A bundled package is a file of its own, with its own copy of the bundler's helpers.
  const modules = files
    .filter((file) => !file.endsWith("worker.mjs"))
    .flatMap((file) => bundledModules(file).slice(/[\\/](?:cross-spawn|x509|yaml)\.cjs$/.test(file) ? 1 : 0));
  assert.ok(modules.length > 100);
  assert.deepEqual(
    modules.filter((name, at) => modules.indexOf(name) !== at),
    [],
  );
});

test("each worker imports only Node's built-in modules", () => {
  const workers = files.filter((file) => file.endsWith("worker.mjs"));
  assert.notDeepEqual(workers, []);
  for (const file of workers)
    assert.doesNotMatch(readFileSync(file, "utf8"), /(?:^import .*|\bimport\()"(?!node:)[^"\n]+"/m, file);
});

test("no library chunk hides a dependency from an application's bundler", () => {
  assert.deepEqual(
    filesMatching(/\b__require\(/).filter((file) => !file.endsWith("worker.mjs")),
    [],
  );
});

test("a file that contains another package's code has its license", () => {
  const names = new Set<string>();
  for (const file of files) {
    const text = readFileSync(file, "utf8");
    for (const [, name] of text.matchAll(/^\/\/ \S*node_modules\/(?:@[^/]+\/)?([^/]+)\//gm)) {
      names.add(name!);
      assert.match(text, new RegExp(`^/\\*\\n${name}\\n\\n(?:(?!\\*/)[^])*Copyright`, "m"), `${name} in ${file}`);
    }
  }
  for (const name of ["asn1-x509", "cross-spawn", "yaml"]) assert.ok(names.has(name), name);
});

test("no file refers to a source map, since none ships", () => {
  assert.deepEqual(filesMatching(/^\/\/# sourceMappingURL=/m), []);
});

test("an adapter is only in its own entry point, and loads no engine", () => {
  const adapters = readdirSync(repoPath("src"), { recursive: true, encoding: "utf8" }).flatMap(
    (name) => /adapters[\\/]([\w-]+)\.ts$/.exec(name)?.[1] ?? [],
  );
  const entryPoints = files.filter((file) => adapters.some((name) => new RegExp(`[\\\\/]${name}\\.js$`).test(file)));
  assert.equal(entryPoints.length, 10);
  const loadedBy = (file: string): ReadonlySet<string> => {
    const loaded = new Set([file]);
    for (const each of loaded)
      for (const [, name] of readFileSync(each, "utf8").matchAll(/(?:from |import |require\(|import\()"\.\/([^"]+\.c?js)"/g))
        loaded.add(repoPath(`dist/${name}`));
    return loaded;
  };
  for (const file of entryPoints) {
    const modules = [...loadedBy(file)].flatMap(bundledModules);
    assert.deepEqual(
      modules.filter((module) => /^src\/(?:open\/open-engine|node\/node\.js|server\/|remote\/)/.test(module)),
      [],
      file,
    );
  }
  for (const name of ["index", "client", "server", "testing"].map((entry) => `${entry}.js`)) {
    const modules = [...loadedBy(repoPath(`dist/${name}`))].flatMap(bundledModules);
    assert.ok(modules.length > 50, name);
    assert.deepEqual(
      modules.filter((module) => module.includes("adapters/")),
      [],
    );
  }
});

test("the dashboard's files take at most 150 KB gzipped, and only its own entry point imports its code", () => {
  // Base64 takes four bytes for three.
  assert.ok(statSync(repoPath("dist/dashboard-assets.cjs")).size * 0.75 <= 150_000);
  const loadsDashboard = (entry: string): boolean => {
    const loaded = new Set([repoPath(`dist/${entry}.js`)]);
    for (const file of loaded)
      for (const [, name] of readFileSync(file, "utf8").matchAll(/(?:from|import) "\.\/([^"]+)"/g))
        loaded.add(repoPath(`dist/${name}`));
    return [...loaded].flatMap(bundledModules).some((module) => module.startsWith("src/dashboard/"));
  };
  assert.deepEqual(["index", "client", "server", "fastify", "dashboard"].filter(loadsDashboard), ["dashboard"]);
});
