/** Checks each option against its row. The rules that relate several options are applied when those are resolved. */
import { checkOptions } from "../client/validation.ts";
import { rowsIn } from "./option-table.ts";

/** Throws INVALID_ARGUMENT. `group` is the path of `options`. */
export function checkOptionValues(options: object, group = ""): void {
  const rows = new Map(rowsIn(group).map((row) => [row[0].slice(group === "" ? 0 : group.length + 1), row]));
  checkOptions(options, new Set(rows.keys()), group || "options");
  for (const [name, [option, { type }]] of rows) {
    const value = (options as Readonly<Record<string, unknown>>)[name];
    if (value === undefined) continue;
    // The check of a group is for a value that takes the place of its object.
    const isGroup = rowsIn(option).length > 0 && (typeof value === "object" || type.check === undefined);
    if (isGroup) checkOptionValues(value as object, option);
    else type.check?.(value as never, option);
  }
}
