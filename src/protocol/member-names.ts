/** Replaces member IDs with names in what people read. */

const ID_PATTERN = /\b[0-9a-f]{16}\b/g;

type NamedMembers = readonly { readonly id: string; readonly name: string }[];

/** An ID that belongs to no named member stays as it is. */
export function withMemberNames(text: string, members: NamedMembers): string {
  return text.replace(ID_PATTERN, (id) => members.find((member) => member.id === id)?.name || id);
}

/** Fields that are meant to hold an ID, such as `memberId` and `remote-peer-id`, and keys are left alone. */
export function withMemberNamesInFields<V>(
  fields: Readonly<Record<string, V | string>>,
  members: NamedMembers,
): Record<string, V | string> {
  return Object.fromEntries(
    Object.entries(fields).map(([name, value]) => [
      name,
      typeof value === "string" && !/(?:Id|-id|^key)$/.test(name) ? withMemberNames(value, members) : value,
    ]),
  );
}
