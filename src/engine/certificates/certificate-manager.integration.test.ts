/**
 * Tests a three-member cluster whose certificates expire under write load. Renewing the files in
 * time must cause no disruption.
 */
import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { createCertificate, generatePrivateKey, type KeyPair } from "../../host/tls/node-x509.ts";
import { Engine, type LogRecord } from "../../index.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { freeAddresses } from "../../host/test/free-addresses.ts";

const LIFE_MS = 20_000;
const NAMES: readonly string[] = ["n1", "n2", "n3"];

/** @guarantee hostile-input */
test(
  "members load renewed certificates before the old ones expire, so no write fails and a restarted member can connect",
  { timeout: 120_000 },
  async (context) => {
    const directory = temporaryDirectory();
    const caKey = generatePrivateKey();
    const ca: KeyPair = {
      key: caKey,
      cert: createCertificate({ name: "ca", kind: "ca", hosts: [], validityMs: 3_600_000 }, caKey),
    };
    /** Writes the files one at a time, as an operator would copy them. */
    const issue = async (name: string, validityMs: number): Promise<void> => {
      const [key, clientKey] = [generatePrivateKey(), generatePrivateKey()];
      const cert = createCertificate({ name, kind: "server", hosts: ["127.0.0.1"], validityMs }, key, ca);
      const clientCert = createCertificate({ name, kind: "client", hosts: [], validityMs }, clientKey, ca);
      mkdirSync(path.join(directory, name), { recursive: true });
      for (const [file, text] of Object.entries({ key, cert, clientKey, clientCert, ca: ca.cert })) {
        writeFileSync(path.join(directory, name, `${file}.pem`), text);
        await sleep(20);
      }
    };
    const bootstrap = await freeAddresses(NAMES);
    const logged: (LogRecord & { readonly name: string })[] = [];
    const open = (name: string): Promise<Engine> => {
      const file = (part: string): string => path.join(directory, name, `${part}.pem`);
      const client = { cert: file("clientCert"), key: file("clientKey") };
      return Engine.open({
        dataDir: path.join(directory, `${name}.data`),
        name,
        bootstrap,
        electionTimeoutMs: 3_000,
        timeoutMs: 20_000,
        peer: { listen: bootstrap[name]!, tls: { cert: file("cert"), key: file("key"), ca: file("ca"), client } },
        log: (record) => logged.push({ name, ...record }),
      });
    };
    const expireAtMs = Date.now() + LIFE_MS;
    await Promise.all(NAMES.map((name) => issue(name, LIFE_MS)));
    const engines = await Promise.all(NAMES.map(open));
    context.after(async () => {
      await Promise.all(engines.map((engine) => engine.close()));
    });
    const { term } = await engines[0]!.waitReady({ timeoutMs: 30_000 });

    let written = 0;
    let isDone = false;
    const writing = (async () => {
      for (; !isDone; written += 1) {
        await engines[0]!.put(`k${written}`, "v");
        await sleep(5);
      }
    })();
    for (const name of NAMES) await issue(name, 3_600_000);
    await sleep(expireAtMs - Date.now() + 1000);

    // Established connections are unaffected by new certificates, so restart one member.
    const last = engines.findLastIndex((engine) => !engine.isLeader());
    await engines[last]!.close();
    engines[last] = await open(NAMES[last]!);
    await engines[last].waitReady({ timeoutMs: 20_000 });
    isDone = true;
    await writing;

    assert.equal((await engines[0]!.waitReady()).term, term, "the leader has not changed");
    assert.ok(written > 100, `${written} writes`);
    for (const [i, engine] of engines.entries()) {
      assert.equal(await engine.count({ prefix: "k" }), written, `${NAMES[i]} has every acknowledged write`);
      const { certificates } = await engine.maintenance.status();
      assert.deepEqual(
        certificates.map(({ use, warning }) => ({ use, warning })),
        [
          { use: "members", warning: undefined },
          { use: "members", warning: undefined },
        ],
      );
      for (const { expiresAt } of certificates) assert.ok(expiresAt.getTime() > expireAtMs + 60_000);
    }
    const renewals = logged.filter(({ message }) => message === "reloaded certificates");
    assert.deepEqual(
      renewals.map(({ name }) => name).toSorted(),
      NAMES.flatMap((name) => [name, name]),
    );
  },
);
