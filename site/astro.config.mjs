import { readFileSync } from "node:fs";
import { satteri } from "@astrojs/markdown-satteri";
import starlight from "@astrojs/starlight";
import { defineConfig, passthroughImageService } from "astro/config";

/** Where the site will be hosted, such as https://example.org/d-engine/. */
const url = URL.parse(process.env.SITE_URL ?? "");
const base = url?.pathname.replace(/\/$/, "") ?? "";

/** Starlight has no option to replace the module that runs a search. */
const imports = { [`${base}/pagefind/pagefind.js`]: `${base}/search.js` };

/** The copy button of a terminal transcript takes only the commands. Expressive Code separates its lines with DEL. */
const COPY_COMMANDS = String.raw`
for (const { dataset } of document.querySelectorAll('pre[data-language="console"] ~ .copy button'))
  dataset.code = dataset.code.match(/(?<=(?:^|\x7f)\$ )[^\x7f]+/g).join("\x7f");`;

/** Starlight loads its search box when the browser is idle, which on a busy machine can take over 30 seconds. */
const LIMIT_IDLE_WAIT = `{
  const request = window.requestIdleCallback;
  if (request) window.requestIdleCallback = (callback, options) => request(callback, { timeout: 300, ...options });
}`;

export default defineConfig({
  site: url?.origin,
  base: url?.pathname,
  image: { service: passthroughImageService() },
  // Typographic quotes and dashes would alter string literals and flags in doc comments.
  markdown: { processor: satteri({ features: { smartPunctuation: false } }) },
  integrations: [
    starlight({
      title: "d-engine",
      logo: { src: "./public/favicon.svg" },
      sidebar: JSON.parse(readFileSync("src/content/sidebar.json", "utf8")),
      customCss: ["@fontsource-variable/inter", "@fontsource-variable/jetbrains-mono", "./src/theme.css"],
      components: { SocialIcons: "./src/components/header-links.astro" },
      head: [
        { tag: "script", attrs: { type: "importmap" }, content: JSON.stringify({ imports }) },
        { tag: "script", attrs: { type: "module" }, content: COPY_COMMANDS },
        { tag: "script", content: LIMIT_IDLE_WAIT },
      ],
      // The default ranking favors long pages.
      pagefind: { ranking: { pageLength: 0.5, termFrequency: 0.8, termSaturation: 1.4, termSimilarity: 2 } },
      expressiveCode: {
        themes: ["github-dark-default", "github-light-default"],
        useStarlightUiThemeColors: true,
        defaultProps: { frame: "none" },
        styleOverrides: { borderRadius: "0.5rem", codeFontSize: "0.8125rem" },
        shiki: { langAlias: { hex: "txt", haproxy: "txt" } },
      },
    }),
  ],
});
