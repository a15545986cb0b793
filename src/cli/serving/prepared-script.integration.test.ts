import assert from "node:assert/strict";
import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { freePorts } from "../../host/node-free-ports.ts";
import { Program } from "../test/processes.ts";

const dist = fileURLToPath(new URL("../..", import.meta.url));

test(
  "a server needs no packages, caches its code where possible, and replaces a corrupt cache",
  { skip: process.platform === "win32" },
  async (context) => {
    const home = mkdtempSync(path.join(tmpdir(), "prepared-"));
    context.after(() => rmSync(home, { recursive: true, force: true }));
    mkdirSync(path.join(home, "dist/cli"), { recursive: true });
    for (const name of ["cli/main.js", "serve.mjs", "serve"])
      cpSync(path.join(dist, name), path.join(home, "dist", name), {
        recursive: true,
        filter: (file) => path.basename(file) !== "cache",
      });
    writeFileSync(path.join(home, "package.json"), '{ "type": "module" }');
    // A file at this path stops even root from creating the directory, as in a read-only
    // installation.
    writeFileSync(path.join(home, "dist/serve/cache"), "");
    const cache = path.join(home, "d-engine");
    const files = (): string[] => (existsSync(cache) ? readdirSync(cache) : []).filter((name) => name.endsWith(".v8")).toSorted();
    const inodes = (): number[] => files().map((name) => statSync(path.join(cache, name)).ino);

    /** Runs a server until `isDone`, and returns the value written by the previous run. */
    const run = async (value: string, isDone: () => boolean): Promise<string> => {
      const [url, peer] = (await freePorts(2)).map((port) => `http://127.0.0.1:${port}`);
      const flags = [`--data-dir=${home}/data`, `--listen-client-urls=${url}`, `--listen-peer-urls=${peer}`];
      const command = ["env", `XDG_CACHE_HOME=${home}`, process.execPath, path.join(home, "dist/cli/main.js")];
      const server = new Program(context, ["serve", ...flags], { command });
      await server.said(/ready to serve client requests/);
      const before = await (await fetch(`${url}/kv/a`)).text();
      await (await fetch(`${url}/kv/a`, { method: "PUT", body: value })).text();
      for (let tries = 0; !isDone(); tries++) {
        assert.ok(tries < 600, "the cache is written");
        await sleep(50);
      }
      server.child.kill("SIGKILL");
      await server.ended;
      return before;
    };

    await run("first", () => ["disk-worker", "program", "worker"].every((name) => files().some((file) => file.startsWith(name))));
    const first = inodes();
    const damaged = path.join(cache, files().at(-1)!);
    writeFileSync(damaged, readFileSync(damaged).fill(0xff, 200));
    assert.equal(await run("second", () => inodes().at(-1) !== first.at(-1)), "first");
    // The CLI's script starts before the node's, so its cache would have been rewritten by now.
    const program = files().findIndex((name) => name.startsWith("program"));
    assert.equal(inodes()[program], first[program], "V8 has accepted the cache that was whole");
  },
);

test("no import() reaches the request path, where it would add overhead", () => {
  for (const name of ["program", "worker", "disk-worker"])
    assert.doesNotMatch(
      readFileSync(path.join(dist, `serve/${name}.script`), "latin1"),
      /\binit_(?:connection|calls|bytes) = __esm/,
    );
});
