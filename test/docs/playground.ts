/** Builds and serves the playground without the rest of the site, and runs its simulation in Node.js. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import path from "node:path";
import type { TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import { install } from "../../scripts/prepare.ts";
import { build } from "esbuild";
import { repoPath, readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

export interface Outcome {
  readonly traceHash: string;
  /** One line per entry, as on the page. */
  readonly output: string;
  readonly statuses: readonly string[];
}

export interface Playground {
  readonly url: string;
  /** The requests that were not for one of the playground's files. */
  readonly strayRequests: readonly string[];
  /** Runs a URL's fragment on the unmodified package and Node.js's own modules. */
  replay(fragment: string, stepMs?: number): Promise<Outcome>;
}

interface Frame {
  readonly traceHash: string;
  readonly nodes: readonly { status: string }[];
  readonly lines: readonly { atMs: number; source: string; text: string }[];
}

const BASE = "/any/base/playground/";
const THEME = [
  "node_modules/@astrojs/starlight/dist/style/props.css",
  "node_modules/@astrojs/starlight/dist/style/reset.css",
  "src/theme.css",
];

const load = (file: string) => import(pathToFileURL(file).href);

export async function startPlayground(context: TestContext): Promise<Playground> {
  const directory = temporaryDirectory();
  await install(repoPath("site"));
  await (await load(repoPath("site/playground/bundle.mjs"))).bundlePlayground(directory);

  const page = `<!doctype html><html lang="en" data-theme="dark"><meta charset="utf-8"><title>Playground</title>
    <style>${THEME.map((file) => readText(`site/${file}`)).join("\n")}</style>
    <link rel="icon" href="data:,"><link rel="stylesheet" href="app.css"><script type="module" src="app.js"></script>
    <main style="padding: 1rem"><h1 id="_top">Playground</h1><div id="playground"></div></main>`;
  const files = new Map([[BASE, { type: "text/html", body: page }]]);
  for (const name of ["app.css", "app.js", "worker.js"])
    files.set(BASE + name, {
      type: name.endsWith(".css") ? "text/css" : "text/javascript",
      body: readFileSync(path.join(directory, name), "utf8"),
    });
  const strayRequests: string[] = [];
  const server = createServer(({ url = "" }, response) => {
    const file = files.get(url);
    if (file === undefined) strayRequests.push(url);
    response.writeHead(file === undefined ? 404 : 200, { "content-type": file?.type ?? "text/plain" }).end(file?.body);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}${BASE}`,
    strayRequests,
    replay: await buildReplay(path.join(directory, "node.mjs")),
  };
}

async function buildReplay(outfile: string): Promise<Playground["replay"]> {
  await build({
    stdin: {
      contents: 'export * from "./link.ts"; export * from "./worker/simulation.ts";',
      resolveDir: repoPath("site/playground"),
    },
    alias: { "d-engine/testing": import.meta.resolve("d-engine/testing") },
    external: ["file:*"],
    bundle: true,
    platform: "node",
    format: "esm",
    outfile,
  });
  const { parseLink, Simulation } = await load(outfile);
  return async (fragment, stepMs = Infinity) => {
    const { run, atMs } = parseLink(fragment);
    const simulation = await Simulation.open(run);
    const frames: Frame[] = [];
    for (let untilMs = stepMs; untilMs < atMs; untilMs += stepMs) frames.push(await simulation.step({ run, untilMs }));
    const last: Frame = await simulation.step({ run, untilMs: atMs });
    const lines = [...frames, last].flatMap((frame) => frame.lines);
    return {
      traceHash: last.traceHash,
      output: lines.map((line) => `${(line.atMs / 1000).toFixed(1)} s ${line.source} ${line.text}`).join("\n"),
      statuses: last.nodes.map(({ status }) => status),
    };
  };
}
