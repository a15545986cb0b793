/**
 * Records which user wrote each revision. Revisions are grouped into pages, and a page is allocated
 * only once a user writes in it, so a cluster without users pays nothing. When the pages exceed
 * their memory budget, every member deterministically evicts the oldest.
 */
import { isCount } from "../../count.ts";
import { asciiJson, parsedFields, isListOf } from "../../ascii-json.ts";
import { isAuthName } from "./caller.ts";

/**
 * Memory budget for recording which user wrote each revision. With few users, it covers the last
 * 500,000 revisions that they wrote.
 */
export const AUTHORS_BYTES_MAX: number = 1 << 20;
const PAGE_REVISIONS = 1_024;
const PAGE_BYTES = 2 * PAGE_REVISIONS;
/** A serialized page has two digits in this base per revision. */
const RADIX = 36;

interface Page {
  readonly number: number;
  readonly names: string[];
  /** For each revision, the 1-based position of its author in `names`, or 0 for none. */
  readonly authorIndexes: Uint16Array;
  /** The page's cached snapshot encoding. Cleared on every change. */
  text: string | undefined;
}

export class RevisionAuthors {
  /** Oldest first. */
  readonly #pages = new Map<number, Page>();
  #last: Page | undefined;
  /** Maps each name in the last page to its position. */
  readonly #indexByName = new Map<string, number>();
  #bytes = 0;

  /** Returns "" if the revision was written by the application, a lease expiry or an unknown author. */
  get(revision: number): string {
    const page = this.#pages.get(Math.floor(revision / PAGE_REVISIONS));
    const authorIndex = page?.authorIndexes[revision % PAGE_REVISIONS] ?? 0;
    return authorIndex === 0 ? "" : page!.names[authorIndex - 1]!;
  }

  /** Revisions must be recorded in ascending order. */
  record(revision: number, user: string): void {
    const number = Math.floor(revision / PAGE_REVISIONS);
    const page = this.#last?.number === number ? this.#last : this.#addPage(number);
    page.authorIndexes[revision % PAGE_REVISIONS] = this.#indexByName.get(user) ?? this.#addName(page, user);
    page.text = undefined;
    while (this.#bytes > AUTHORS_BYTES_MAX) this.#evictOldest();
  }

  #addPage(number: number): Page {
    this.#last = { number, names: [], authorIndexes: new Uint16Array(PAGE_REVISIONS), text: undefined };
    this.#pages.set(number, this.#last);
    this.#indexByName.clear();
    this.#bytes += PAGE_BYTES;
    return this.#last;
  }

  #addName({ names }: Page, name: string): number {
    this.#indexByName.set(name, names.push(name));
    this.#bytes += name.length;
    return names.length;
  }

  #evictOldest(): void {
    const { number, names } = this.#pages.values().next().value!;
    this.#pages.delete(number);
    this.#bytes -= names.reduce((bytes, name) => bytes + name.length, PAGE_BYTES);
  }

  /** Returns one function per page, which yields the JSON of the page as of this call. */
  copy(): (() => string)[] {
    return Array.from(this.#pages.values(), (page) => {
      // Only the last page can still change, so the others are serialized lazily.
      const text = page === this.#last ? serializePage(page) : undefined;
      return () => text ?? serializePage(page);
    });
  }

  /** Restores one parsed page produced by copy(). Returns false if it is invalid. */
  restore(parsed: unknown): boolean {
    const { page: number, names, places } = parsedFields(parsed);
    if (!isCount(number) || number <= (this.#last?.number ?? -1) || !isListOf(names, PAGE_REVISIONS, isAuthName)) return false;
    if (typeof places !== "string" || places.length !== 2 * PAGE_REVISIONS) return false;
    const page = this.#addPage(number);
    for (const name of names) this.#addName(page, name);
    for (let at = 0; at < PAGE_REVISIONS; at++) {
      const authorIndex = Number.parseInt(places.slice(2 * at, 2 * at + 2), RADIX);
      if (!(authorIndex >= 0 && authorIndex <= names.length)) return false;
      page.authorIndexes[at] = authorIndex;
    }
    return this.#bytes <= AUTHORS_BYTES_MAX;
  }
}

function serializePage(page: Page): string {
  const digits = (): string =>
    Array.from(page.authorIndexes, (authorIndex) => authorIndex.toString(RADIX).padStart(2, "0")).join("");
  return (page.text ??= asciiJson({ page: page.number, names: page.names, places: digits() }));
}
