import { readFileSync } from "node:fs";
import { satteri } from "@astrojs/markdown-satteri";
import starlight from "@astrojs/starlight";
import { defineConfig, passthroughImageService } from "astro/config";

/** Where the site will be hosted, such as https://example.org/d-engine/. */
const url = URL.parse(process.env.SITE_URL ?? "");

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
      components: { Search: "./src/components/search.astro", SocialIcons: "./src/components/header-links.astro" },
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
