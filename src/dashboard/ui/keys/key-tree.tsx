/** The tree of keys, with the keyboard interaction of WAI-ARIA's tree view. */
import type { ByteString } from "../../protocol.ts";
import { Icon } from "../components/icon.tsx";
import { formatBytes } from "../formats/units.ts";
import { navigate } from "../state/route.ts";
import { linkToChild, linkToPrefix, nameIn } from "./links.tsx";
import type { Listings } from "./listings.ts";

interface TreeProps {
  listings: Listings;
  expanded: readonly ByteString[];
  /** The link of the selected entry. */
  selected: string;
  onExpand: (prefix: ByteString, isExpanded: boolean) => void;
}

interface Row {
  readonly id: string;
  readonly name: string;
  readonly level: number;
  readonly icon?: "key" | "folder";
  readonly bytes?: number | undefined;
  /** Set if the row can be expanded. */
  readonly directory?: ByteString | undefined;
  activate(): void;
}

export function KeyTree({ listings, expanded, selected, onExpand }: TreeProps) {
  const rows: Row[] = [
    { id: linkToPrefix(""), name: "All keys", level: 1, icon: "folder", activate: () => navigate(linkToPrefix("")) },
  ];
  const addRows = (prefix: ByteString, level: number) => {
    const { data, error } = listings.value.get(prefix) ?? {};
    for (const child of data?.children ?? []) {
      const id = linkToChild(child);
      const directory = child.kind === "directory" ? child.key : undefined;
      const activate = () => {
        if (directory) onExpand(directory, id !== selected || !expanded.includes(directory));
        navigate(id);
      };
      const icon = directory ? "folder" : "key";
      rows.push({ id, name: nameIn(prefix, child.key), level, icon, bytes: child.bytes, directory, activate });
      if (directory && expanded.includes(directory)) addRows(directory, level + 1);
    }
    const name = error ? "Failed to load. Try again" : data === undefined ? "Loading…" : data.cursor && "Show more";
    if (name)
      rows.push({ id: `more ${prefix}`, name, level, activate: () => void listings.load(prefix, error ? undefined : data) });
  };
  addRows("", 1);

  const onKeyDown = (event: KeyboardEvent, { directory, level, activate }: Row, at: number) => {
    const focus = (index: number) =>
      ((event.currentTarget as Element).parentElement!.children[index] as HTMLElement | undefined)?.focus();
    const isExpanded = directory !== undefined && expanded.includes(directory);
    const handle = {
      ArrowDown: () => focus(at + 1),
      ArrowUp: () => focus(at - 1),
      ArrowRight: () => (isExpanded ? focus(at + 1) : directory && onExpand(directory, true)),
      ArrowLeft: () =>
        isExpanded ? onExpand(directory, false) : focus(rows.slice(0, at).findLastIndex((row) => row.level < level)),
      Home: () => focus(0),
      End: () => focus(rows.length - 1),
      Enter: activate,
    }[event.key];
    if (handle === undefined || event.altKey || event.metaKey) return;
    event.preventDefault();
    handle();
  };

  const tabStop = rows.find(({ id }) => id === selected) ?? rows[0];
  return (
    <div class="card tree" role="tree" aria-label="Keys">
      {rows.map((row, at) => {
        const { id, name, level, icon, bytes, directory } = row;
        const toggle = (event: Event) => {
          event.stopPropagation();
          onExpand(directory!, !expanded.includes(directory!));
        };
        return (
          <div
            key={id}
            role="treeitem"
            aria-level={level}
            aria-selected={id === selected}
            aria-expanded={directory ? expanded.includes(directory) : undefined}
            tabIndex={row === tabStop ? 0 : -1}
            style={{ paddingLeft: `${14 * level - 12}px` }}
            title={name}
            onClick={row.activate}
            onKeyDown={(event) => onKeyDown(event, row, at)}
          >
            <span class="twisty" onClick={directory ? toggle : undefined}>
              {directory && <Icon name="chevron" />}
            </span>
            {icon && <Icon name={icon} />}
            <span class={icon ? "label" : "label muted"}>{name}</span>
            <small>{bytes !== undefined && formatBytes(bytes)}</small>
          </div>
        );
      })}
    </div>
  );
}
