// Runs d-engine's conformance suite on the backend: npm test
import { test } from "node:test";
import { recordStoreSuite } from "d-engine/testing";

const module = new URL("./rocksdb-store.js", import.meta.url);
for (const { name, run } of recordStoreSuite({ module })) test(name, run);
