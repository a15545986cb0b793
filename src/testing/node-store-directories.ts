/**
 * The conformance suite's test of several stores. A member has its log and its state open together, and recovery renames
 * both.
 */
import { encodeText } from "../host/text.ts";
import { assertEqual } from "../storage/log-store-suite.ts";
import type { RecordStore } from "../storage/records/record-store.ts";

export async function checkDirectories(parent: string, open: (path: string) => Promise<RecordStore>): Promise<void> {
  const { mkdir, rename } = process.getBuiltinModule("node:fs/promises");
  const names = ["log", "state"];
  const withStores = async (suffix: string, use: (store: RecordStore, name: string) => Promise<void>): Promise<void> => {
    const stores: RecordStore[] = [];
    try {
      for (const name of names) stores.push(await open(`${parent}/${name}${suffix}`));
      for (const [at, store] of stores.entries()) await use(store, names[at]!);
    } finally {
      for (const store of stores) await store.close();
    }
  };
  for (const name of names) await mkdir(`${parent}/${name}`);
  await withStores("", async (store, name) => {
    await store.write({ puts: [[encodeText(name), encodeText(name)]], deletes: [] });
    assertEqual(await listKeys(store), name, "the keys of one of two open stores");
  });
  for (const name of names) await rename(`${parent}/${name}`, `${parent}/${name}-renamed`);
  await withStores("-renamed", async (store, name) =>
    assertEqual(await listKeys(store), name, "the keys in a renamed directory"),
  );
}

async function listKeys(store: RecordStore): Promise<string> {
  const keys: string[] = [];
  for await (const page of store.entries({ start: new Uint8Array(0) }))
    for (const [key] of page) keys.push(new TextDecoder().decode(key));
  return keys.join();
}
