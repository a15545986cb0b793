#!/usr/bin/env node
/**
 * The CLI's entry point. The commands are imported dynamically, so that they load after the compile cache is enabled, and
 * an older Node.js never has to parse them. That is also why it does not import checkNodeVersion().
 */
import { enableCompileCache } from "./compile-cache.ts";
import { dispatch } from "./dispatch.ts";

const { node, bun, deno } = process.versions;
if (Number.parseInt(node, 10) < 26 && (bun ?? deno) === undefined) {
  process.stderr.write(`d-engine requires Node.js 26 or later, but this is Node.js ${node}.\n`);
  process.exitCode = 1;
} else {
  enableCompileCache();
  await dispatch(process.argv.slice(2));
}
