// Builds and previews the documentation site, which has its own dependencies in site/.
import { existsSync } from "node:fs";
import path from "node:path";
import { install, root, runNode } from "./prepare.mjs";

const cwd = path.join(root, "site");

/** Builds site/dist from the built package. With `previewArgs`, then serves it. Resolves to an exit status. */
export async function site(previewArgs) {
  await install(cwd);
  // Astro needs a newer Node.js than d-engine does, so site/ installs one on Linux.
  const installed = path.join(cwd, `node_modules/node-${process.platform}-${process.arch}/bin/node`);
  const node = existsSync(installed) ? installed : process.execPath;
  if (node !== installed && Number.parseInt(process.versions.node, 10) < 24) {
    process.stderr.write("On this platform, building the site requires Node.js 24 or later.\n");
    return 1;
  }
  const options = { node, cwd, env: { ...process.env, ASTRO_TELEMETRY_DISABLED: "1" } };
  const astro = (...args) => runNode("node_modules/astro/bin/astro.mjs", args, options);
  const status = (await runNode("generate/main.mjs", [], options)) || (await astro("build"));
  return status !== 0 || previewArgs === undefined ? status : astro("preview", "--ignore-lock", ...previewArgs);
}
