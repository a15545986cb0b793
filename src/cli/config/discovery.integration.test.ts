/** Tests member discovery through DNS SRV records. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { EXIT } from "../exit.ts";
import { startDnsServer, type SrvRecords } from "../test/dns-server.ts";
import { freePorts } from "../../host/network/node-free-ports.ts";
import { CliProcess } from "../test/processes.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const TIMEOUT = { timeout: 120_000 };

/** Returns a function that runs the CLI against a DNS server with the given records. */
async function createLauncher(context: TestContext, records: SrvRecords): Promise<(...args: readonly string[]) => CliProcess> {
  const server = await startDnsServer(context, records);
  const directory = temporaryDirectory();
  const preloaded = path.join(directory, "names.cjs");
  writeFileSync(preloaded, `require("node:dns").setServers([${JSON.stringify(server)}]);`);
  return (...args) => new CliProcess(context, args, { cwd: directory, environment: { NODE_OPTIONS: `--require ${preloaded}` } });
}

test("three members bootstrap from a domain name alone, and a member restarts without querying DNS", TIMEOUT, async (context) => {
  const ports = await freePorts(3);
  const records: Record<string, readonly (readonly [string, number])[]> = {
    "_etcd-server-blue._tcp.example.com": ports.map((port) => ["localhost", port]),
  };
  const run = await createLauncher(context, records);
  const start = (port: number): CliProcess =>
    run(
      ...[
        "serve",
        "--discovery-srv",
        "example.com",
        "--discovery-srv-name",
        "blue",
        "--data-dir",
        `data-${port}`,
        "--log-format",
        "text",
      ],
      ...["--listen-client-urls", "http://127.0.0.1:0", "--peer-listen", `http://127.0.0.1:${port}`],
    );
  const READY = /ready to serve client requests/;
  const members = ports.map(start);
  await Promise.all(members.map((member) => member.waitForOutput(READY)));
  assert.match(members[0]!.stderr, /discovered 3 members in _etcd-server-blue\._tcp\.example\.com: http:\/\/localhost:\d+, /);
  members[0]!.child.kill("SIGKILL");
  await members[0]!.exited;
  delete records["_etcd-server-blue._tcp.example.com"];
  await start(ports[0]!).waitForOutput(READY);
});

test("members are named after their hosts, and errors identify missing DNS records", TIMEOUT, async (context) => {
  const run = await createLauncher(context, {
    "_etcd-server._tcp.example.com": [
      ["infra1.example.com", 2380],
      ["Infra0.example.com", 2380],
    ],
    "_etcd-server-ssl._tcp.example.com": [["infra0.example.com", 2380]],
  });
  const check = async (...args: readonly string[]): Promise<readonly [unknown, string]> => {
    const listen = ["--peer-listen", "http://127.0.0.1:2380", "--peer-insecure"];
    const program = run("config", "check", "--discovery-srv", "example.com", ...listen, ...args);
    return [await program.exited, program.stderr];
  };
  const advertiseFlags = ["--peer-advertise", "http://infra0.example.com:2380"];
  const [code, stderr] = await check("--name", "first", ...advertiseFlags);
  assert.equal(code, EXIT.ok, stderr);
  assert.match(stderr, /discovered 2 members in \S+: http:\/\/infra0\.example\.com:2380, http:\/\/infra1\.example\.com:2380/);
  assert.match(stderr, /using member name infra0 from DNS instead of the configured name first/);
  for (const [args, expected, message] of [
    [
      ["--peer-advertise", "http://infra7.example.com:2380"],
      EXIT.usage,
      /this member is not listed in \S+: none of http:\/\/infra0/,
    ],
    [
      [...advertiseFlags, "--discovery-srv", "example.org"],
      EXIT.unavailable,
      /failed to resolve SRV records of _etcd-server\._tcp\.example\.org: ENOTFOUND/,
    ],
    [[...advertiseFlags, "--bootstrap", "a=http://a:1"], EXIT.usage, /bootstrap and discovery-srv are mutually exclusive/],
  ] as const) {
    const [exitCode, errorText] = await check(...args);
    assert.deepEqual([exitCode, message.test(errorText)], [expected, true], errorText);
  }
});
