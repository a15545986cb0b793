// Builds and previews the documentation site, which has its own dependencies in site/.
import path from "node:path";
import { install, root, runNode } from "./prepare.ts";

const cwd = path.join(root, "site");

/** Builds site/dist from the built package. With `previewArgs`, then serves it. Resolves to an exit status. */
export async function site(previewArgs: readonly string[] | undefined): Promise<number> {
  await install(cwd);
  const options = { cwd, env: { ...process.env, ASTRO_TELEMETRY_DISABLED: "1" } };
  const astro = (...args: string[]): Promise<number> => runNode("node_modules/astro/bin/astro.mjs", args, options);
  const status = (await runNode("generate/main.mjs", [], options)) || (await astro("build"));
  return status !== 0 || previewArgs === undefined ? status : astro("preview", "--ignore-lock", ...previewArgs);
}
