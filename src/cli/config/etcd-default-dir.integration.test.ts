/** Tests a server that starts without data-dir where etcd, also without one, has kept its data. */
import assert from "node:assert/strict";
import { mkdirSync, readdirSync, symlinkSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { Engine } from "../../index.ts";
import { EXIT } from "../exit.ts";
import { CliProcess } from "../test/processes.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

function createEtcdData(name: string): string {
  const cwd = temporaryDirectory();
  mkdirSync(path.join(cwd, name, "member", "wal"), { recursive: true });
  return cwd;
}

async function createMember(dataDir: string): Promise<void> {
  await (await Engine.open({ dataDir, exclusive: true })).close();
}

async function printConfig(context: TestContext, cwd: string, args: readonly string[] = []): Promise<CliProcess> {
  const cli = new CliProcess(context, ["config", "print", ...args], { cwd });
  assert.equal(await cli.exited, EXIT.ok, cli.stderr);
  return cli;
}

for (const [name, args] of [
  ["default.etcd", []],
  ["n1.etcd", ["--name", "n1"]],
] as const) {
  test(`a server does not start empty beside etcd's ${name}`, { timeout: 60_000 }, async (context) => {
    const cwd = createEtcdData(name);
    const server = new CliProcess(context, ["serve", "--listen-client-urls", "http://127.0.0.1:0", ...args], { cwd });
    assert.equal(await server.exited, EXIT.rejected);
    assert.ok(server.stderr.includes(`${name} contains the data of an etcd that has run`), server.stderr);
    assert.deepEqual(readdirSync(cwd), [name]);
  });
}

test("a server does not start empty beside a link to a volume that is not mounted", { timeout: 60_000 }, async (context) => {
  const cwd = temporaryDirectory();
  symlinkSync(path.join(cwd, "volume", "etcd"), path.join(cwd, "default.etcd"), "junction");
  const server = new CliProcess(context, ["serve", "--listen-client-urls", "http://127.0.0.1:0"], { cwd });
  assert.notEqual(await server.exited, EXIT.ok);
  assert.match(server.stderr, /default\.etcd/);
  assert.deepEqual(readdirSync(cwd), ["default.etcd"]);
});

test("a member in etcd's default directory, as after an import, is used again", async (context) => {
  const cwd = temporaryDirectory();
  await createMember(path.join(cwd, "default.etcd"));
  assert.match((await printConfig(context, cwd)).stdout, /^data-dir: default\.etcd /m);
});

test("a member in our own default directory takes precedence, with a warning", async (context) => {
  const cwd = createEtcdData("default.etcd");
  await createMember(path.join(cwd, "data"));
  const { stdout, stderr } = await printConfig(context, cwd);
  assert.match(stdout, /^data-dir: data /m);
  assert.match(stderr, /ignoring etcd's \.\/default\.etcd/);
});

test("etcd's directory is irrelevant with data-dir, or if it belongs to another member", async (context) => {
  const cwd = createEtcdData("default.etcd");
  for (const option of ["--data-dir=data", "--name=n1"]) assert.equal((await printConfig(context, cwd, [option])).stderr, "");
});
