import assert from "node:assert/strict";
import { test } from "node:test";
import { BANK_ACCOUNT_PREFIX, balance, checkBankAccounts, checkWatchedBankAccounts, COUNTER_PREFIX } from "./bank.ts";
import { CheckFailure, DataModel, type DataEvent } from "../checkers/history.ts";
import type { WatchedBatch, WatchRecord } from "../checkers/watch-checker.ts";

let puts = 0;
const put = (key: string, amount: number): DataEvent => ({
  kind: "put",
  key,
  value: balance(amount, String(++puts)),
  cause: undefined,
});

function history(...changes: readonly (readonly DataEvent[])[]): DataModel {
  const model = new DataModel();
  for (const events of changes) model.apply({ revision: model.revision + 1, events });
  return model;
}

const one = `${BANK_ACCOUNT_PREFIX}1`;
const two = `${BANK_ACCOUNT_PREFIX}2`;

/** @guarantee linearizability */
test("transfers within one change preserve the sum, and a transfer split across two does not", () => {
  const opened = [put(one, 100), put(two, 100)];
  checkBankAccounts(
    history(opened, [put(one, 50), put(two, 150)], [{ kind: "delete", key: one, value: "", cause: "request" }, put(two, 200)]),
    200,
  );
  assert.throws(() => checkBankAccounts(history(opened, [put(one, 50)], [put(two, 150)]), 200), CheckFailure);
});

test("a counter must grow by one", () => {
  const counter = `${COUNTER_PREFIX}0`;
  checkBankAccounts(history([put(counter, 1)], [put(counter, 2)]), 0);
  assert.throws(() => checkBankAccounts(history([put(counter, 1)], [put(counter, 1)]), 0), CheckFailure);
});

test("a watch that receives only half of a transfer is rejected", () => {
  const event = (
    key: string,
    value: string,
    prevValue: string | undefined,
  ): (WatchedBatch & { kind: "events" })["events"][number] => ({
    kind: "put",
    key,
    value,
    created: prevValue === undefined,
    cause: undefined,
    prevValue,
  });
  const watch = (...events: readonly ReturnType<typeof event>[]): WatchRecord => ({
    watcher: "w",
    node: "n1#1",
    prefix: BANK_ACCOUNT_PREFIX,
    fromRevision: 2,
    prevKv: true,
    only: undefined,
    ifCompacted: "throw",
    initial: false,
    batches: [{ kind: "events", revision: 3, events, more: false }],
    compactRevision: undefined,
    isLive: true,
  });
  checkWatchedBankAccounts(watch(event(one, "40#a", "50#b"), event(two, "60#c", "50#d")), 100);
  assert.throws(() => checkWatchedBankAccounts(watch(event(one, "40#a", "50#b")), 100), CheckFailure);
});
