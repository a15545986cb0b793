/** Reads the properties of the public types, with their doc comments. */
import { ENTRY_POINTS, sourcePath } from "../../rolldown.config.ts";
import { reachDeclarations } from "../declarations.ts";
import { fromDocComment } from "./markdown.ts";

export interface Property {
  readonly name: string;
  /** On one line, without comments and `readonly`. */
  readonly type: string;
  /** Markdown, or empty if the property has no doc comment. */
  readonly description: string;
}

const declarations = [...reachDeclarations(Object.values(ENTRY_POINTS.library).map(sourcePath)).reached];

/** Returns the properties that the interfaces declare themselves. Those of a later interface replace those of an earlier one. */
export function readProperties(...interfaceNames: readonly string[]): readonly Property[] {
  const properties = new Map<string, Property>();
  for (const interfaceName of interfaceNames) {
    const { node, module } = declarations.find(({ name }) => name === interfaceName) ?? {};
    if (node?.type !== "TSInterfaceDeclaration" || module === undefined)
      throw new Error(`${interfaceName} is not a public interface`);
    for (const [index, member] of node.body.body.entries()) {
      if (member.type !== "TSPropertySignature") continue;
      const { start, end } = member.typeAnnotation!.typeAnnotation;
      const name = module.text.slice(member.key.start, member.key.end);
      const type = module.text
        .slice(start, end)
        .replaceAll(/\0|\breadonly | \| undefined/g, "")
        .replaceAll(/\s+/g, " ")
        .replaceAll("; }", " }");
      const comment = module.source.slice(node.body.body[index - 1]?.end ?? node.body.start + 1, member.start);
      properties.set(name, { name, type, description: fromDocComment(comment) });
    }
  }
  return [...properties.values()];
}
