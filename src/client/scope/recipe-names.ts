/** Finds the instances of a recipe that keeps its keys under PREFIX/NAME/. */
import type { ReadOptions } from "../kv.ts";
import type { Primitives } from "../primitives.ts";

/** Returns the first `limit` names that have any keys. `prefix` ends with a slash. Takes one read per name. */
export async function readRecipeNames(
  client: Primitives,
  prefix: string,
  limit: number,
  { after, ...options }: ReadOptions & { readonly after?: string | undefined } = {},
): Promise<string[]> {
  const names: string[] = [];
  const end = `${prefix.slice(0, -1)}0`;
  while (names.length < limit) {
    const last = names.at(-1) ?? after;
    const start = last === undefined ? prefix : `${prefix}${last}0`;
    const [first] = (await client.range({ start, end }, { ...options, limit: 1, keysOnly: true })).kvs;
    if (first === undefined) break;
    names.push(first.key.slice(prefix.length).split("/", 1)[0]!);
  }
  return names;
}
