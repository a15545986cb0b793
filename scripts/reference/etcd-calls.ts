/** Renders how each of etcd's calls behaves, from the rows that test/server/compatibility.interop.test.ts compares with etcd. */
import { ROWS } from "../../src/server/test/compatibility-rows.ts";
import { methodRows } from "../../src/wire/schema/services.ts";
import { CLIENT_SUITE_FAILURES, ETCD_SUITE_FAILURES } from "../../test/server/known-failures.ts";
import { code, fillTemplate, fromDocComment, table } from "./markdown.ts";

export function renderEtcdCalls(): string {
  const matrix = methodRows().flatMap(([service, method]) =>
    ROWS.filter((row) => row.service === service && row.method === method && !row.option.startsWith("for ")).map(
      ({ option, differs }, index) => [
        index === 0 ? `${service.split(".").at(-1)}.${method}` : "",
        option,
        differs === undefined ? "the same" : `differs: ${differs}`,
      ],
    ),
  );
  const list = (names: readonly string[]): string => names.map(code).join(", ");
  return fillTemplate("etcd-calls.md", {
    matrix: table(["RPC", "Request", "Compared with etcd 3.4.23"], matrix),
    etcdSuite: table(
      ["Tests", "Reason for failure"],
      ETCD_SUITE_FAILURES.map(({ tests, reason }) => [list(tests), fromDocComment(reason)]),
    ),
    clientSuites: table(
      ["Libraries", "Tests", "Reason for failure"],
      CLIENT_SUITE_FAILURES.map(({ libraries, tests, reason }) => [libraries.join(", "), list(tests), fromDocComment(reason)]),
    ),
  });
}
