/** Links into the key browser. They keep the revision at which it is open. */
import type { ByteString } from "../../protocol.ts";
import { showKey } from "../formats/bytes.ts";
import { linkTo, route, type RouteParams } from "../state/route.ts";

/** Levels of the tree that a deep link expands. Each takes a request. */
const TREE_REVEAL_DEPTH_MAX = 12;

export const linkToKey = (key: ByteString, params?: RouteParams) =>
  linkTo("keys", { key: showKey(key), rev: route.value.params.rev, ...params });
export const linkToPrefix = (prefix: ByteString) => linkTo("keys", { prefix: showKey(prefix), rev: route.value.params.rev });
export const linkToChild = ({ key, kind }: { key: ByteString; kind: string }) =>
  kind === "key" ? linkToKey(key) : linkToPrefix(key);

export const directoryOf = (key: ByteString) => key.slice(0, key.lastIndexOf("/") + 1);
/** A key can equal the prefix of its directory. */
export const nameIn = (prefix: ByteString, key: ByteString) => showKey(key.slice(prefix.length)) || "(no name)";

/** Returns the outermost directories of a path, without the root. */
export function listAncestors(path: ByteString): ByteString[] {
  return [...path.matchAll(/\//g)].slice(0, TREE_REVEAL_DEPTH_MAX).map(({ index }) => path.slice(0, index + 1));
}

export function KeyLink({ name, params }: { name: ByteString; params?: RouteParams }) {
  return (
    <a href={linkToKey(name, params)}>
      <code>{showKey(name)}</code>
    </a>
  );
}

export function Breadcrumbs({ path }: { path: ByteString }) {
  if (path === "") return <>All keys</>;
  const ancestors = listAncestors(path.slice(0, -1));
  return (
    <code class="breadcrumbs">
      {ancestors.map((prefix, at) => (
        <a href={linkToPrefix(prefix)}>{nameIn(ancestors[at - 1] ?? "", prefix)}</a>
      ))}
      {nameIn(ancestors.at(-1) ?? "", path)}
    </code>
  );
}
