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
    items: ["comparison", "tutorial", ["examples/readme", "Examples"], "troubleshooting", ["readme", "All pages"]],
  },
  {
    label: "Coordination",
    isOpen: true,
    items: [
      ["guides/leadership", "Leadership"],
      ["guides/locks", "Locks and elections"],
      "guides/tasks",
      ["guides/distribution", "Distributing work"],
      ["guides/membership", "Membership"],
      "guides/service-registry",
      ["guides/feature-flags", "Live configuration"],
      "guides/keys",
      "guides/watches",
      ["guides/state-machines", "Replicated state machines"],
      "server",
      "guides/grpc",
    ],
  },
  {
    label: "Replacing Redis",
    items: [
      ["redis-tutorial", "Tutorial"],
      ["guides/replacing-redis", "1. Replace Redis"],
      ["guides/web-and-worker", "2. Web and worker"],
      ["guides/deploy", "3. Two replicas"],
      ["guides/bullmq", "BullMQ"],
      ["guides/importing-jobs", "Importing jobs"],
      ["guides/keyv", "Keyv"],
      "queues",
      ["guides/job-groups", "Job groups"],
      ["guides/controlling-jobs", "Controlling jobs"],
      ["guides/outbox", "Jobs in SQL transactions"],
      ["guides/cache", "Cache"],
      "guides/sessions",
      "guides/rate-limiting",
      "guides/channels",
      ["guides/other-languages", "Queues from other languages"],
      ["ports", "Applications that we moved"],
    ],
  },
  {
    label: "More guides",
    directory: "guides",
    items: [
      "guides/counters",
      ["guides/idempotency", "Idempotency keys"],
      "guides/connect",
      ["guides/processes", "Several processes"],
      ["guides/background-work", "Closing and errors"],
      "guides/stopping",
      ["guides/storage", "Storage backends"],
      ["guides/testing", "Testing"],
    ],
  },
  { label: "Frameworks", items: ["guides/express", "guides/fastify", "guides/nestjs", "guides/nextjs", "guides/socket-io"] },
  {
    label: "Migration",
    items: [
      ["migration", "etcd"],
      ["guides/from-etcd3", "The etcd3 client"],
      ["guides/from-redlock", "redlock"],
      ["guides/from-postgres-advisory-locks", "Postgres advisory locks"],
    ],
  },
  {
    label: "Operations",
    directory: "operations",
    items: [
      "production",
      "operations/capacity",
      "operations/tls",
      "auth",
      "proxies",
      ["guides/discovery", "Discovery and autoscaling"],
      "guides/dashboard",
      "guides/monitoring",
      "troubleshooting",
      "guides/tracing",
      "operations/membership",
      "operations/upgrading",
      "guides/backups",
      "operations/snapshots",
      "guides/undo",
      "operations/recovery",
      "operations/scaling",
    ],
  },
  {
    label: "Concepts",
    directory: "concepts",
    items: [
      "concepts/replication",
      "concepts/data-model",
      "concepts/consistency",
      "concepts/leases",
      "guarantees",
      "evidence",
      "performance",
    ],
  },
  {
    label: "Reference",
    directory: ".",
    items: [
      "reference",
      "reference/engine",
      "reference/client",
      "reference/openoptions",
      ["cli", "CLI"],
      "configuration",
      ["guides/your-process", "Your process"],
      "errors",
      "stability",
      "compatibility",
      "platforms",
      "slow-parts",
      "glossary",
      "changelog",
      "security",
    ],
  },
  {
    label: "Contributors",
    items: ["contributing", "architecture", "design", ["guarantee-tests", "Guarantees and their tests"], "formats"],
  },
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
