/** The current screen and its parameters. They are kept in the URL's fragment, so every view has a link. */
import { Store } from "./store.ts";

export type RouteParams = Readonly<Record<string, string | undefined>>;

function readRoute(): { readonly screen: string; readonly params: RouteParams } {
  const [, screen, query] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash)!;
  return { screen: screen || "cluster", params: Object.fromEntries(new URLSearchParams(query)) };
}

export const route = new Store(readRoute());
addEventListener("hashchange", () => route.set(readRoute()));

/** Omits empty parameters. */
export function linkTo(screen: string, params: RouteParams = {}): string {
  const query = String(new URLSearchParams(Object.entries(params).flatMap(([name, value]) => (value ? [[name, value]] : []))));
  return `#/${screen}${query && `?${query.replaceAll("%2F", "/")}`}`;
}

/** Links to the current view with some parameters changed. */
export const linkWith = (params: RouteParams) => linkTo(route.value.screen, { ...route.value.params, ...params });

export function navigate(link: string): void {
  location.hash = link;
}
