/** Finds the links to documents: Markdown's, and paths under docs/ in comments, messages and configuration files. */
import path from "node:path";
import { readText } from "../support/paths.ts";

const MARKDOWN_LINK = /\]\((?![a-z]+:)([^)#\s]*)(#[^)]*)?\)/g;
const PATH_OF_PAGE = /(?<![\w/])docs\/[\w/-]+\.md(?:#[\w-]+)?/g;

/** Returns each target relative to the repository, with its anchor if it has one. */
export function findLinks(file: string, text: string): readonly string[] {
  const links = file.endsWith(".md") ? [...text.matchAll(MARKDOWN_LINK)] : [];
  return [
    ...links.map(
      ([, target, anchor = ""]) => (target === "" ? file : path.posix.join(path.posix.dirname(file), target!)) + anchor,
    ),
    ...(text.match(PATH_OF_PAGE) ?? []),
  ];
}

/** Returns the files that a document's Markdown links lead to. */
export function linkTargets(document: string): readonly string[] {
  return findLinks(document, readText(document).replaceAll(/`[^`\n]*`/g, "")).map((link) => link.split("#")[0]!);
}

/** Returns the anchors of a document's headings, as GitHub derives them. */
export function findAnchors(text: string): readonly string[] {
  return Array.from(text.matchAll(/^#+ (.*)/gm), ([, heading = ""]) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\w -]/g, "")
      .replaceAll(" ", "-"),
  );
}
