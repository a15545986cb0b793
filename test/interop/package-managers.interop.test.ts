/** Installs the packed package with each package manager, and runs the README's example and the CLI as a user would. */
import assert from "node:assert/strict";
import { cpSync, existsSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { transformSync } from "esbuild";
import { VERSION } from "../../src/version.ts";
import { extractBlocks } from "../docs/documents.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { install, run, write } from "../support/toolchain.ts";

const BUN = `@oven/bun-linux-${process.arch === "arm64" ? "aarch64" : "x64"}`;
const TARBALL = `d-engine-${VERSION}.tgz`;

const tools =
  process.platform === "linux"
    ? install(["pnpm@12.31.0", "yarn@1.22.22", "@yarnpkg/cli-dist@4.19.0", `${BUN}@1.5.0`])
    : undefined;
const options = { skip: tools === undefined && "requires Linux and npm's registry", timeout: 300_000 };
const tool = (file: string): string => path.join(tools ?? "", "node_modules", file);

const MANAGERS = {
  npm: { command: "npm", creates: "package-lock.json" },
  pnpm: { command: tool(".bin/pnpm"), creates: "node_modules/.pnpm" },
  "Yarn 1": { command: tool("yarn/bin/yarn.js"), creates: "node_modules/.yarn-integrity" },
  "Yarn 4 under Plug'n'Play": { command: tool("@yarnpkg/cli-dist/bin/yarn.js"), creates: ".pnp.cjs" },
  Bun: { command: tool(`${BUN}/bin/bun`), creates: "bun.lock" },
};

/** Points every manager at npm's registry, and keeps its cache and store out of the home directory. */
function environmentIn(home: string): Record<string, string> {
  const registry = run(home, "npm", ["config", "get", "registry", "--loglevel=error"]).output.trim();
  return {
    npm_config_registry: registry,
    pnpm_config_registry: registry,
    YARN_NPM_REGISTRY_SERVER: registry,
    YARN_GLOBAL_FOLDER: path.join(home, "yarn"),
    YARN_ENABLE_TELEMETRY: "0",
    BUN_INSTALL_CACHE_DIR: path.join(home, "bun"),
    XDG_CACHE_HOME: home,
    XDG_DATA_HOME: home,
    XDG_STATE_HOME: home,
  };
}

for (const [name, { command, creates }] of Object.entries(MANAGERS)) {
  test(`${name} installs the tarball, and runs the README's example and the CLI`, options, () => {
    const directory = temporaryDirectory();
    const scripts = { example: `${name === "Bun" ? command : "node"} app.mjs`, cli: "d-engine --version" };
    write(directory, {
      "package.json": JSON.stringify({ name: "application", private: true, scripts }),
      "app.mjs": transformSync(extractBlocks("README.md")[0]!.code, { loader: "ts" }).code,
    });
    cpSync(path.join(tools!, TARBALL), path.join(directory, TARBALL));
    const environment = environmentIn(temporaryDirectory());
    const manage = (...args: readonly string[]): string => {
      const { status, output } = run(directory, command, args, environment);
      assert.equal(status, 0, `${args.join(" ")}\n${output}`);
      return output;
    };
    manage("add", `./${TARBALL}`);
    assert.ok(existsSync(path.join(directory, creates)), creates);
    assert.match(manage("run", "example"), /^active$/m);
    assert.ok(manage("run", "cli").includes(`\nd-engine: ${VERSION}\n`));
  });
}
