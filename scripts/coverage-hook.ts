// Preloaded into the tests by coverage.ts. Substitutes its instrumented copies for the sources.
import { registerHooks } from "node:module";
import { fileURLToPath } from "node:url";
import { readInstrumented } from "./coverage-files.ts";

registerHooks({
  load(url, context, nextLoad) {
    const source = url.startsWith("file:") ? readInstrumented(fileURLToPath(url)) : undefined;
    return source === undefined ? nextLoad(url, context) : { format: "module-typescript", source, shortCircuit: true };
  },
});
