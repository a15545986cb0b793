/**
 * A simple record store, as a user might write one. It keeps all records in one JSON file and
 * rewrites it on every sync, so it is slow.
 */
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { OpenRecordStore, RecordStore } from "../../../storage/records/record-store.ts";

const openJsonStore: OpenRecordStore<{ readonly file: string; readonly failsIf?: string }> = async (path, { file, failsIf }) => {
  mkdirSync(path, { recursive: true });
  const filePath = join(path, file);
  const records = new Map<string, string>(
    existsSync(filePath) ? (JSON.parse(readFileSync(filePath, "utf8")) as [string, string][]) : [],
  );
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
  const bytes = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, "hex"));
  const injectFault = (): void => {
    if (failsIf !== undefined && existsSync(failsIf)) throw Object.assign(new Error("it broke"), { code: "EBROKEN" });
  };
  const save = (): void => {
    writeFileSync(`${filePath}.tmp`, JSON.stringify([...records]));
    renameSync(`${filePath}.tmp`, filePath);
  };
  const store: RecordStore = {
    get: async (key) => {
      const value = records.get(hex(key));
      return value === undefined ? undefined : bytes(value);
    },
    entries: async function* ({ start, end }) {
      const from = hex(start);
      const names = [...records.keys()].filter((name) => name >= from && (end === undefined || name < hex(end))).sort();
      const pairs = names.map((name) => [bytes(name), bytes(records.get(name)!)] as const);
      for (let at = 0; at < pairs.length; at += 100) yield pairs.slice(at, at + 100);
    },
    write: async ({ puts, deletes }) => {
      injectFault();
      await new Promise((resolve) => setTimeout(resolve, 1));
      for (const key of deletes) records.delete(hex(key));
      for (const [key, value] of puts) records.set(hex(key), hex(value));
    },
    sync: async () => {
      injectFault();
      save();
    },
    bytes: () => ({ used: records.size, free: 0 }),
    close: async () => save(),
  };
  return store;
};

export default openJsonStore;
