// Turns the repository's Markdown and the API reference into Starlight's content, llms.txt and the sidebar.
import { mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import manifest from "../../package.json" with { type: "json" };
import { root } from "../../scripts/prepare.ts";
import { createSidebar } from "../navigation.mjs";
import { bundlePlayground } from "../playground/bundle.mjs";
import { createReference } from "./reference.mjs";

const { dirname, join, relative } = path.posix;

/** A fenced block or a heading, which stay as they are; a link; or inline code. */
const TOKEN = /^ *```[^]*?^ *```$|^#+ .*|\[(?<label>[^[\]]*)\]\((?<href>[^)\s]+)\)|`(?<code>[^`]+)`/gm;

/** A page in the package cannot link to a file that the package omits, so it names the file, and the site restores the link. */
const UNPACKED_PAGE = /`(docs\/[\w/-]+\.md)`\sin\sthe\srepository/g;
const SCREENSHOT = /^<!-- screenshot (\S+): (.*) -->$/gm;

/** What only the tests read. */
const HIDDEN = /^<!-- (?:setup|check|commands|guarantees|Generated)\s[^]*?-->\n/gm;

/** A list of test citations in docs/reference/guarantee-tests.md. */
const CITATIONS = /^Tests:\n\n((?:\* `.*\n)+)/gm;

/** These pages mention nearly every term, and would displace the answers from the search results. */
const UNSEARCHED = /^(?:(?:bench|src)\/|(?:changelog|contributing|architecture|reference\/guarantee-tests)$)/;

/** These pages rank below the guides that cover the same subject. */
const SECONDARY = /^(?:reference\/(?!client$)|design$|formats$|guarantees$)/;

const slugOf = (file) =>
  file
    // It would share its slug with docs/security.md.
    .replace(/^SECURITY/, "security-policy")
    .replace(/^docs\//, "")
    .replace(/\.md$/, "")
    .toLowerCase();

function write(file, content) {
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, content);
}

const reference = await createReference();
const docs = readdirSync(path.join(root, "docs"), { recursive: true }).map((name) => `docs/${name.replaceAll(path.sep, "/")}`);

/** Grows while it is rendered: any other document, such as a directory's README, is published once a page links to it. */
const files = new Set([
  ...docs.filter((file) => file.endsWith(".md")),
  "CHANGELOG.md",
  "SECURITY.md",
  "CONTRIBUTING.md",
  "ARCHITECTURE.md",
  ...reference.documents.keys(),
]);

function read(file) {
  const source = reference.documents.get(file) ?? readFileSync(path.join(root, file), "utf8");
  return source
    .replaceAll(HIDDEN, "")
    .replaceAll(SCREENSHOT, "![$2]($1)")
    .replaceAll(UNPACKED_PAGE, (_, page) => {
      return `[${page}](${relative(dirname(file), page)})`;
    });
}

const titleOf = (file) => (/^# (.*)/.exec(read(file))?.[1] ?? slugOf(file)).replaceAll("`", "");

/** Publishes a file of the repository, and returns its path on the site. */
function publish(file, pageSuffix) {
  if (file.endsWith(".md")) {
    files.add(file);
    return `${slugOf(file)}${pageSuffix}`;
  }
  write(`public/files/${file}`, readFileSync(path.join(root, file)));
  return `files/${file}`;
}

/**
 * Returns a document with the site's URLs, in which inline code that names a part of the API links to its reference.
 * `top` leads to the root of the site. The URLs are relative, so that the site works under any base path.
 */
function withSiteLinks(file, top, pageSuffix) {
  function link(label, target) {
    const [linked, anchor] = target.split("#");
    const text = /\.md(?:#|$)/.test(label) ? titleOf(linked) : label;
    return `[${text}](${join(top, publish(linked, pageSuffix))}${anchor === undefined ? "" : `#${anchor}`})`;
  }
  return read(file).replaceAll(TOKEN, (token, label, href, code) => {
    if (href?.startsWith("#")) return link(label, file + href);
    if (href !== undefined) return /^[a-z]+:/.test(href) ? token : link(label, join(dirname(file), href));
    const target = reference.targets.get(code?.replace(/\(\)$/, ""));
    return target === undefined || target === file || isHomonym(file, code) ? token : link(token, target);
  });
}

/** In these documents, a bare name such as `Txn` or `serve` means an RPC, a command or another library's class. */
const isHomonym = (file, code) =>
  code === "serve" ||
  (/^\w+$/.test(code) && /^docs\/(?:security|etcd|formats|guarantee|reference\/(?:cli|etcd-calls|guarantee))/.test(file));

const toHtmlPage = (text) =>
  text
    .replace(/^# .*\n/, "")
    // Starlight would parse the end of "dns:name[:port]" as a directive, and drop it.
    .replaceAll(new RegExp(`${TOKEN.source}|:(?=\\w)`, "gm"), (token) => (token === ":" ? "&#58;" : token))
    .replaceAll(CITATIONS, "<details data-pagefind-ignore><summary>Tests</summary>\n\n$1\n</details>\n")
    .replaceAll(
      /!\[([^\]]*)\]\(([^)]+)\)/g,
      (_, alt, url) => `<a class="figure" href="${url}"><img src="${url}" alt="${alt.replaceAll('"', "&quot;")}"></a>`,
    );

const toPlainPage = (text) =>
  text
    .replaceAll(CITATIONS, "")
    .replaceAll(/^<\/?div.*\n?/gm, "")
    .replaceAll(
      /<pre class="signature">([^]*?)<\/pre>/g,
      (_, html) =>
        `\`\`\`ts\n${html
          .replaceAll(/<[^>]+>/g, "")
          .replaceAll("&lt;", "<")
          .replaceAll("&amp;", "&")}\n\`\`\``,
    );

/** Returns the first sentence of the first paragraph, as plain text. */
function summaryOf(file) {
  const paragraph =
    read(file)
      .split("\n\n")
      .find((text) => /^`?\w/.test(text)) ?? "";
  return paragraph
    .replaceAll(/\[([^\]]*)\]\([^)]*\)|[`*]/g, "$1")
    .replaceAll("\n", " ")
    .split(/(?<=\.) /)[0];
}

rmSync("src/content", { recursive: true, force: true });
for (const name of readdirSync("public")) if (name !== "search.js") rmSync(`public/${name}`, { recursive: true });
write("public/favicon.svg", readFileSync(path.join(root, "src/dashboard/ui/assets/icon.svg")));
await bundlePlayground("public/playground");

const pages = new Map();
for (const file of files) {
  const slug = slugOf(file);
  const frontMatter = { title: titleOf(file), description: summaryOf(file), pagefind: !UNSEARCHED.test(slug) };
  const text = toHtmlPage(withSiteLinks(file, relative(slug, "."), "/"));
  const body = SECONDARY.test(slug) ? `<div data-pagefind-weight="0.5">\n\n${text}\n\n</div>` : text;
  write(`src/content/docs/${slug}.md`, `---\n${JSON.stringify(frontMatter)}\n---\n${body}`);
  write(`public/${slug}.md`, toPlainPage(withSiteLinks(file, relative(dirname(slug), "."), ".md")));
  pages.set(slug, { slug, file, ...frontMatter });
}

const sidebar = createSidebar([...pages.values()]);
write("src/content/sidebar.json", JSON.stringify(sidebar));

const sections = sidebar.map(({ label, items }) => ({ label, items: items.map(({ slug }) => pages.get(slug)) }));
const contents = sections.map(
  ({ label, items }) =>
    `## ${label}\n\n${items.map(({ title, slug, description }) => `- [${title}](${slug}.md): ${description}\n`).join("")}`,
);
write(
  "public/llms.txt",
  `# d-engine\n\n> ${manifest.description}\n\n${contents.join("\n")}\n## Optional\n\n- [All pages in one file](llms-full.txt)\n`,
);
const ordered = new Set([...sections.flatMap(({ items }) => items.map(({ file }) => file)), ...reference.documents.keys()]);
write("public/llms-full.txt", [...ordered].map((file) => toPlainPage(withSiteLinks(file, ".", ".md"))).join("\n\n"));
