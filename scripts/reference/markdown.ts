/** The Markdown that the pages of the reference share. */
import path from "node:path";
import { read } from "../declarations.ts";

export const code = (text: string): string => `\`${text}\``;

export function table(header: readonly string[], rows: readonly (readonly string[])[]): string {
  const lines = [header, header.map(() => "---"), ...rows];
  return lines.map((cells) => `| ${cells.map((cell) => cell.replaceAll("|", "\\|")).join(" | ")} |`).join("\n");
}

/**
 * Returns the text of a doc comment, without its examples. A path under docs/ becomes a link from docs/reference/, and a
 * string becomes code, so that a sample URL does not become a link.
 */
export function fromDocComment(comment: string): string {
  return comment
    .replaceAll(/^\s*\/\*\*|\*\/\s*$|^[\t ]*\*(?!\/) ?/gm, "")
    .replace(/@example[^]*/, "")
    .replaceAll(/`[^`]*`|"[^"\s`]+"/g, (text) => (text.startsWith("`") ? text : code(text)))
    .replaceAll(/\bdocs\/([\w/-]+\.md)(#[\w-]+)?/g, (_, page: string, anchor: string = "") => {
      return `[${page}${anchor}](${path.posix.relative("reference", page)}${anchor})`;
    })
    .trim();
}

/** Returns a page's template, with each `{{name}}` replaced by that part. */
export function fillTemplate(page: string, parts: Readonly<Record<string, string>>): string {
  return read(path.join(import.meta.dirname, "templates", page)).replaceAll(/\{\{(\w+)\}\}/g, (_, name: string) => {
    if (parts[name] === undefined) throw new Error(`the template of ${page} has the unknown part ${name}`);
    return parts[name];
  });
}
