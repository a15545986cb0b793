/** Runs the example in the index's doc comment. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { transformSync } from "esbuild";
import { repoUrl, readText } from "../../test/support/paths.ts";

test("the index's example runs", async () => {
  const source = readText("src/rpc/index.ts");
  const lines = source.slice(0, source.indexOf("*/")).split("\n");
  const code = lines.filter((line) => line.startsWith(" *     ")).map((line) => line.slice(7));
  assert.ok(code.length > 10);
  const index = repoUrl("src/rpc/index.ts").href;
  const program = [
    `import { RpcClient, RpcError, RpcServer, GrpcStatus } from ${JSON.stringify(index)};`,
    'import { once } from "node:events";',
    'import { createServer } from "node:net";',
    "export const spoken: string[] = [];",
    ...code,
  ].join("\n");
  const runnable = transformSync(program, { loader: "ts" })
    .code.replace("console.log(letter)", "spoken.push(letter)")
    .replace('"127.0.0.1:50051"', '"127.0.0.1:" + listener.address().port')
    .replace("50051", "0");
  const { spoken } = (await import(`data:text/javascript,${encodeURIComponent(runnable)}`)) as { readonly spoken: string[] };
  assert.deepEqual(spoken, ["A", "d", "a"]);
});
