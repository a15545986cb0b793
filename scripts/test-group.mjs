// Runs several test files in one process, in order, each as a suite named after its source.
import { describe } from "node:test";

for (const source of process.argv.slice(2))
  void describe(source, () => import(new URL(`../build/${source.replace(/ts$/, "js")}`, import.meta.url).href));
