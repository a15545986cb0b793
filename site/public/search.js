// Pagefind requires every word to match, so a question finds nothing, or only the longest pages. An import map in
// astro.config.mjs substitutes this module, which also ranks partial matches. The query string bypasses that map.
import * as pagefind from "./pagefind/pagefind.js?original";

export const { filters, options, preload } = pagefind;

/** Each word costs one search. */
const WORDS_MAX = 12;

const STOP_WORDS = new Set(
  `a an and are be can do does for from happens how i if in is it me my need of on or should the to use versus vs we what when
  where which why with`.split(/\s+/),
);

export async function search(query) {
  const words = query
    .split(/[\s?]+/)
    .filter((word) => word !== "" && !STOP_WORDS.has(word.toLowerCase()))
    .slice(0, WORDS_MAX);
  if (query.includes('"') || words.length === 0) return await pagefind.search(query);

  const responses = await Promise.all(words.map((word) => pagefind.search(word)));
  const hits = responses.flatMap(({ results }, index) => results.map((result) => ({ ...result, word: words[index] })));
  const results = [...Map.groupBy(hits, ({ id }) => id).values()]
    .filter((matches) => matches.length >= words.length / 2)
    .map(toResult);
  return { results: results.sort((a, b) => b.score - a.score) };
}

/** Merges the matches of one page, one per word. */
function toResult(matches) {
  const [first] = matches;
  return {
    id: first.id,
    score: matches.length * matches.reduce((sum, { score }) => sum + score, 0),
    async data() {
      // Searching for the words together yields excerpts that highlight all of them.
      const { results } = await pagefind.search(matches.map(({ word }) => word).join(" "));
      return await (results.find(({ id }) => id === first.id) ?? first).data();
    },
  };
}
