// The sidebar, which also orders llms.txt. A page's slug is its path under docs/ without ".md".
import path from "node:path";

/**
 * An item is a slug, or a slug and a label that replaces the page's title. A page that is not listed is appended to the
 * section with its `directory`.
 */
const SECTIONS = [
  {
    label: "Start here",
    isOpen: true,
    items: ["tutorial", "concepts", "comparison", ["examples/readme", "Examples"], ["readme", "All pages"]],
  },
  { label: "Coordination", isOpen: true, items: ["keys", "locks", "leadership", "membership", "state-machines"] },
  { label: "In your application", items: ["lifecycle", "processes", "frameworks", "storage", "testing"] },
  { label: "Other languages", items: ["server", "etcd"] },
  {
    label: "Replacing Redis",
    items: ["replacing-redis", "bullmq", "queues", "outbox", "cache", "sessions", "rate-limiting", "channels"],
  },
  {
    label: "Operations",
    items: ["production", "discovery", "cluster", "capacity", "security", "monitoring", "backups", "troubleshooting"],
  },
  {
    label: "Reference",
    directory: ".",
    items: [
      "guarantees",
      "limits",
      "performance",
      "reference",
      "reference/engine",
      "reference/client",
      ["reference/options", "Options"],
      "reference/errors",
      "reference/messages",
      ["reference/cli", "CLI"],
      "reference/metrics",
      "reference/etcd-calls",
      "changelog",
      ["security-policy", "Security policy"],
    ],
  },
  { label: "Contributors", items: ["contributing", "architecture", "design", "reference/guarantee-tests", "formats"] },
];

/** Arranges pages, each with a `slug` and a `title`, in the format of Starlight's `sidebar` option. */
export function createSidebar(pages) {
  const titles = new Map(pages.map(({ slug, title }) => [slug, title]));
  const listed = new Set(SECTIONS.flatMap(({ items }) => items.map((item) => [item].flat()[0])));
  const unlisted = [...titles.keys()].filter((slug) => !listed.has(slug));
  return SECTIONS.map((section) => ({
    label: section.label,
    collapsed: section.isOpen !== true,
    items: [...section.items, ...unlisted.filter((slug) => path.posix.dirname(slug) === section.directory)]
      .map((item) => [item].flat())
      .filter(([slug]) => titles.has(slug))
      .map(([slug, label = titles.get(slug)]) => ({ slug, label })),
  }));
}
