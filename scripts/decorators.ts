// Preloaded into the test files that use NestJS, whose decorators Node.js cannot run.
import { readFileSync } from "node:fs";
import { registerHooks } from "node:module";
import { transformSync } from "esbuild";

registerHooks({
  load(url, context, nextLoad) {
    if (!url.endsWith(".test.ts")) return nextLoad(url, context);
    const tsconfigRaw = { compilerOptions: { experimentalDecorators: true, verbatimModuleSyntax: true } };
    const { code } = transformSync(readFileSync(new URL(url)), { loader: "ts", tsconfigRaw });
    return { format: "module", source: code, shortCircuit: true };
  },
});
