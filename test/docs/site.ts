/** Builds and serves the documentation site, and checks its links. */
import { readFileSync, readdirSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { ROOT, repoPath } from "../support/paths.ts";

/** Runs `npm run site`, and returns its URL. It rewrites site/dist, so the caller must be a serial test. */
export async function startSite(context: TestContext): Promise<string> {
  const [port] = await freePorts(1);
  const program = new CliProcess(context, ["run", "site", "--", "--host", "127.0.0.1", "--port", String(port)], {
    command: ["npm"],
    cwd: ROOT,
    // A first build installs from the registry, and needs npm's settings.
    environment: { ...(process.env as Record<string, string>), SITE_URL: "", NO_COLOR: "1" },
    isGroupLeader: true,
  });
  return (await program.waitForOutput(/http:\/\/127\.0\.0\.1:\d+/, 900_000))[0];
}

/** Returns the built files by their URL path. */
export function readSite(): ReadonlyMap<string, string> {
  const dist = repoPath("site/dist");
  return new Map(
    readdirSync(dist, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => path.join(entry.parentPath, entry.name))
      .map((file) => [file.slice(dist.length).replace(/index\.html$/, ""), readFileSync(file, "utf8")]),
  );
}

/** Lists the internal links, in HTML, Markdown and llms.txt, whose file or anchor does not exist. */
export function findBrokenLinks(files: ReadonlyMap<string, string>): readonly string[] {
  const origin = "http://site.invalid";
  return [...files].flatMap(([from, text]) => {
    if (!/(?:\/|\.html|\.md|\.txt)$/.test(from)) return [];
    const pattern = /\.(?:md|txt)$/.test(from) ? /\]\(([^)\s]+)\)/g : /<\w+ [^>]*?\b(?:href|src)="([^"]*)"/g;
    return [...text.matchAll(pattern)].flatMap(([, href = ""]) => {
      if (!URL.canParse(href, origin)) return [`${from}: ${href}`];
      const url = new URL(href, origin + from);
      if (url.origin !== origin) return [];
      const html = files.get(url.pathname.replace(/\.md$/, "/")) ?? "";
      const exists = files.has(url.pathname) && (url.hash === "" || html.includes(` id="${url.hash.slice(1)}"`));
      return exists ? [] : [`${from}: ${href}`];
    });
  });
}
