/** Tests `--auto-tls` and `--peer-auto-tls` from the operator's point of view. */
import assert from "node:assert/strict";
import { existsSync, readFileSync, statSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { EXIT } from "../exit.ts";
import { Servers } from "../../server/test/servers.ts";
import { startServer } from "../test/processes.ts";
import { run } from "../test/run-cli.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

test("auto-tls generates and reuses a certificate that clients can trust", { timeout: 120_000 }, async (context) => {
  const directory = temporaryDirectory();
  const data = path.join(directory, "data");
  const [cert, key] = ["cert.pem", "key.pem"].map((name) => path.join(data, "fixtures", "client", name)) as [string, string];
  const settings = ["--listen-client-urls", "https://127.0.0.1:0", "--auto-tls"];
  assert.equal((await run(["config", "check", "--data-dir", data, ...settings])).code, EXIT.ok);
  assert.equal(existsSync(data), false, "config check creates no files");
  const existing = await run(["config", "check", "--data-dir", data, ...settings, "--initial-cluster-state", "existing"]);
  assert.equal(existing.code, EXIT.rejected);

  let generated: string | undefined;
  for (const value of ["1", "2"]) {
    const { program, address } = await startServer(context, settings, directory);
    const endpoints = ["--endpoints", `https://${address}`];
    assert.equal((await run(["put", "a", value, ...endpoints, "--cacert", cert])).code, EXIT.ok);
    assert.equal((await run(["get", "a", ...endpoints, "--cacert", cert, "--print-value-only"])).stdout, `${value}\n`);
    assert.equal(
      (await run(["get", "a", ...endpoints, "--timeout", "2s"])).code,
      EXIT.unavailable,
      "a client does not trust the certificate by default",
    );
    generated ??= readFileSync(cert, "utf8");
    assert.equal(readFileSync(cert, "utf8"), generated);
    if (process.platform !== "win32") assert.equal(statSync(key).mode & 0o777, 0o600);
    program.child.kill("SIGTERM");
    assert.equal(await program.exited, EXIT.ok);
  }
});

test(
  "members with peer-auto-tls connect over TLS and warn that peers are not authenticated",
  { timeout: 120_000 },
  async (context) => {
    const servers = await Servers.start(context, "ours", 3, { tls: "members", flags: () => ["--peer-auto-tls"] });
    for (const { stderr } of servers.programs())
      assert.match(stderr, /peer-auto-tls encrypts peer connections but does not authenticate peers/);
  },
);

test("a setting combined with auto-tls either takes effect or is rejected", async () => {
  const urls = ["--listen-client-urls", "https://127.0.0.1:0", "--listen-peer-urls", "https://127.0.0.1:2380"];
  const check = (...args: readonly string[]): ReturnType<typeof run> =>
    run(["config", "check", "--data-dir", "memory:", ...urls, ...args]);
  const both = await check("--auto-tls", "--peer-auto-tls", "--self-signed-cert-validity", "3");
  assert.equal(both.code, EXIT.ok, both.stderr);
  const withCa = await check("--auto-tls", "--peer-auto-tls", "--peer-tls-ca-file", "ca.pem");
  assert.equal(withCa.code, EXIT.usage);
  assert.match(withCa.stderr, /remove peer-tls-ca-file/);
  const missing = await check("--auto-tls");
  assert.match(missing.stderr, /requires peer-tls-cert-file, peer-tls-key-file and peer-tls-ca-file/);
});
