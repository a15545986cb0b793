/**
 * Runs the test suites of etcd's Python clients against three members. Exactly the tests that known-failures.ts
 * lists must fail. ETCD_PYTHON_SUITES has each library's sources and virtual environment.
 */
import assert from "node:assert/strict";
import { cpSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { isInstalled } from "../../src/server/test/wire.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { CLIENT_SUITE_FAILURES } from "./known-failures.ts";

const { ETCD_PYTHON_SUITES: LIBRARIES } = process.env;
const skip = (LIBRARIES === undefined || !isInstalled("etcdctl")) && "ETCD_PYTHON_SUITES is not set, or etcdctl is not installed";

/** The arguments of pytest that select each library's integration tests. */
const SUITES = {
  aetcd: ["tests/integration", "--with-cluster"],
  etcd3: ["tests/test_etcd3.py::TestEtcd3", "tests/test_etcd3.py::TestAlarms"],
  etcd3gw: ["etcd3gw/tests/test_etcd3gw.py"],
};

/** etcd3's property tests predate a health check that rejects their fixture, and start etcdctl for every example. */
const HYPOTHESIS_SETTINGS = `from hypothesis import HealthCheck, settings
settings.register_profile("short", max_examples=10, suppress_health_check=list(HealthCheck))
settings.load_profile("short")
`;

/** Some tests cannot be configured, so the copy has another default port. */
function copyLibrary(from: string, to: string, port: string): void {
  cpSync(from, to, { recursive: true, filter: (file) => path.basename(file) !== "venv" });
  for (const name of readdirSync(to, { recursive: true, encoding: "utf8" }).filter((each) => /(?<!_pb2)\.py$/.test(each))) {
    const file = path.join(to, name);
    writeFileSync(file, readFileSync(file, "utf8").replaceAll(/\b2379\b/g, port));
  }
}

function knownFailures(library: string): readonly string[] {
  return CLIENT_SUITE_FAILURES.flatMap(({ libraries, tests }) => (libraries.includes(library) ? tests : []));
}

for (const [library, selection] of Object.entries(SUITES)) {
  void test(`a client library's own tests pass: ${library}`, { skip, timeout: 360_000 }, async (context) => {
    // The suites find the members to pause by these names.
    const { addresses } = await Servers.start(context, "ours", 3, { nameOf: (member) => `pifpaf${member}`, flags: () => [] });
    const cwd = temporaryDirectory();
    copyLibrary(path.join(LIBRARIES!, library), cwd, addresses[0]!.split(":")[1]!);
    if (library === "etcd3") writeFileSync(path.join(cwd, "conftest.py"), HYPOTHESIS_SETTINGS);
    const pytest = new CliProcess(context, ["--override-ini=addopts=", "--verbose", "--tb=short", ...selection], {
      command: [path.join(LIBRARIES!, library, "venv/bin/python"), "-m", "pytest"],
      cwd,
      environment: { ETCDCTL_ENDPOINTS: addresses[0]!, TEST_ETCD_VERSION: "v3.6.0" },
    });
    await pytest.exited;
    const testsWithResult = (result: string): string[] =>
      [...pytest.stdout.matchAll(new RegExp(`^\\S+::(test_\\w+).* (?:${result})\\b.*%\\]$`, "gm"))].map(([, name]) => name!);
    const [passed, failed] = [testsWithResult("PASSED"), testsWithResult("FAILED|ERROR")];
    context.diagnostic(
      JSON.stringify({ counts: { [`${library} passed`]: passed.length, [`${library} failed`]: failed.length } }),
    );
    const message = `failed: ${failed.join(", ")}\n${(pytest.stdout + pytest.stderr).slice(-20_000)}`;
    assert.deepEqual(failed.toSorted(), knownFailures(library).toSorted(), message);
    // A suite skips its tests if it finds no server.
    assert.equal(passed.length + failed.length, Number(/collected (\d+) items/.exec(pytest.stdout)?.[1]), message);
  });
}
