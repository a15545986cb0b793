import assert from "node:assert/strict";
import { test } from "node:test";
import { KEY_BYTES_MAX, TXN_DEPTH_MAX, TXN_OPS_CEILING } from "../../limits.ts";
import type { TxnCommand, TxnCommandOp } from "./txn-command.ts";
import { checkTxn } from "./txn-validation.ts";

test("the search for duplicate keys does not copy the bounds of nested deletions", () => {
  let accesses = 0;
  const longKey = (firstByte: number): Uint8Array =>
    new Proxy(new Uint8Array(KEY_BYTES_MAX).fill(firstByte), {
      get: (target, name) => {
        const value: unknown = Reflect.get(target, name, target);
        // A method may read the whole key.
        accesses += typeof value === "function" ? target.length : 1;
        return typeof value === "function" ? value.bind(target) : value;
      },
    });
  const check = (firstByte: number): unknown => {
    const deletion: TxnCommandOp = { kind: "delete", where: { start: longKey(2), end: longKey(4) }, prevKv: false };
    let txn: TxnCommand = { compare: [], success: [deletion], failure: [] };
    for (let depth = 1; depth < TXN_DEPTH_MAX; depth++) txn = { compare: [], success: [{ kind: "txn", txn }], failure: [] };
    const write: TxnCommandOp = { kind: "increment", key: Uint8Array.of(firstByte), by: 1, lease: undefined, ttlMs: undefined };
    return checkTxn({ ...txn, success: [...txn.success, write] }, TXN_OPS_CEILING);
  };
  assert.deepEqual([1, 3, 5].map(check), [undefined, "duplicateKey", undefined]);
  assert.ok(accesses < KEY_BYTES_MAX, `${accesses} accesses`);
});
