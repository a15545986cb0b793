/** Runs the commands of docs/etcd.md#move-from-etcd against real etcd servers and a real Kubernetes API server. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { writeFileSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { CliProcess, startServer } from "../../src/cli/test/processes.ts";
import { canRun } from "../../bench/server/bench-cluster.ts";
import { CLI, readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const { NEWEST_ETCD, NEWEST_ETCDCTL, NEWEST_ETCDUTL, KUBE_APISERVER } = process.env;
const [moveIn = "", verify = "", moveBack = ""] = [...readText("docs/etcd.md").matchAll(/```sh\n([^`]*)```/g)].map(
  (match) => match[1],
);

async function freePort(): Promise<number> {
  const server = createServer();
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as AddressInfo;
  await new Promise((resolve) => server.close(resolve));
  return port;
}

const CASES = [
  { name: "etcd 3.4", etcd: canRun("etcd") ? "etcd" : undefined, ctl: "etcdctl", utl: "etcdctl" },
  { name: "etcd 3.7", etcd: NEWEST_ETCD, ctl: NEWEST_ETCDCTL, utl: NEWEST_ETCDUTL },
  { name: "Kubernetes", etcd: KUBE_APISERVER && NEWEST_ETCD, ctl: NEWEST_ETCDCTL, utl: NEWEST_ETCDUTL },
];

for (const { name, etcd, ctl, utl } of CASES) {
  const skip = (etcd === undefined || utl === undefined) && "a peer is not installed";
  /** @guarantee snapshots */
  test(`the data of ${name} survives the move to d-engine and back`, { skip, timeout: 300_000 }, async (context) => {
    const cwd = temporaryDirectory();
    const env: Record<string, string> = { PATH: process.env["PATH"] ?? "" };
    const aliases =
      `set -e; etcdctl() { command ${ctl} "$@"; }; etcdutl() { command ${utl} "$@"; ` +
      `}; d-engine() { "${process.execPath}" "${CLI}" "$@"; }`;
    const sh = async (script: string): Promise<string> =>
      (await promisify(execFile)("bash", ["--norc", "-c", `${aliases}\n${script}`], { cwd, env })).stdout;
    const waitFor = async (script: string): Promise<void> => {
      for (let attempt = 0; (await sh(script).catch(() => undefined)) === undefined; await sleep(200))
        assert.ok(attempt++ < 600, script);
    };
    const startEtcd = async (dataDir: string): Promise<void> => {
      const url = (env["ETCD"] = `http://127.0.0.1:${await freePort()}`);
      const urls = [`--listen-client-urls=${url}`, `--advertise-client-urls=${url}`, "--listen-peer-urls=http://127.0.0.1:0"];
      void new CliProcess(context, [`--data-dir=${dataDir}`, ...urls], { command: [etcd!], cwd });
      await waitFor("etcdctl --endpoints $ETCD endpoint health");
    };
    /** Creates a ConfigMap, and returns the UIDs and resource versions of all of them. */
    const useKubernetes = async (endpoint: string, map: string): Promise<readonly string[]> => {
      if (name !== "Kubernetes") return [];
      const port = await freePort();
      writeFileSync(path.join(cwd, "tokens"), "token,admin,1,system:masters\n");
      writeFileSync(
        path.join(cwd, "key"),
        generateKeyPairSync("rsa", { modulusLength: 2_048 }).privateKey.export({ type: "pkcs8", format: "pem" }),
      );
      const flags =
        `--etcd-servers=${endpoint} --secure-port=${port} --cert-dir=certs --token-auth-file=tokens ` +
        "--bind-address=127.0.0.1 --advertise-address=10.0.0.1 --service-account-issuer=https://test " +
        "--service-account-key-file=key --service-account-signing-key-file=key --endpoint-reconciler-type=none";
      const server = new CliProcess(context, flags.split(" "), { command: [KUBE_APISERVER!], cwd });
      const curl =
        "curl -fsk --noproxy '*' -H 'Authorization: " +
        `Bearer token' https://127.0.0.1:${port}/api/v1/namespaces/default/configmaps`;
      await waitFor(`${curl} -H 'Content-Type: application/json' -d '{"metadata":{"name":"${map}"}}'`);
      const { items } = JSON.parse(await sh(curl)) as { items: { metadata: { uid: string; resourceVersion: string } }[] };
      server.child.kill("SIGKILL");
      await server.exited;
      return items.map(({ metadata }) => `${metadata.uid} ${metadata.resourceVersion}`);
    };
    await startEtcd("old");
    await sh(`e() { etcdctl --endpoints $ETCD "$@"; }
      e put a 1; e put b 1; e put a 2; e put empty ""; e del b; e put big "$(printf %020000d 1)"; e compact 4
      e put leased x --lease $(e lease grant 900 | cut -d' ' -f2)
      e role add app; e role grant-permission app readwrite --prefix a; e user add ann:secret; e user grant-role ann app`);
    const inEtcd = await useKubernetes(env["ETCD"]!, "a");
    await sh(`${moveIn}mv d-engine-data data`);
    env["D_ENGINE"] = `http://${(await startServer(context, [], cwd)).address}`;
    assert.match(await sh(verify), /hold the same data/);
    assert.equal(await sh("etcdctl --endpoints $D_ENGINE get a --rev 4"), "a\n2\n");
    await assert.rejects(sh("etcdctl --endpoints $D_ENGINE get a --rev 3"), /compacted/);
    await sh("etcdctl --endpoints $D_ENGINE put a 3");
    await assert.rejects(sh(verify), { code: 1, stdout: /key "a": different value/ });
    const inEngine = await useKubernetes(env["D_ENGINE"], "b");
    assert.deepEqual(inEngine.slice(0, 1), inEtcd);
    await sh(`${moveBack}etcdutl snapshot status back.db`);
    await startEtcd("etcd-data");
    assert.match(await sh(verify), /hold the same data/);

    const other = temporaryDirectory();
    const checksums = `find ${other}/data/member -type f | sort | xargs cksum`;
    await sh(`etcdutl snapshot restore back.db --data-dir ${other}/data`);
    const before = await sh(checksums);
    const imported = await startServer(context, [], other);
    assert.match(await sh(`d-engine compare ${imported.address} --endpoints $ETCD`), /hold the same data/);
    assert.equal(await sh(checksums), before);
    await assert.rejects(sh("d-engine serve --data-dir etcd-data"), { stderr: /etcdctl snapshot save/ });
    assert.deepEqual((await useKubernetes(env["ETCD"]!, "c")).slice(0, 2), inEngine);
  });
}
