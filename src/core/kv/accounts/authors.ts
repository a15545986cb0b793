/**
 * Remembers which user has written each revision. The revisions are divided into pages, and only
 * pages in which a user has written exist. So a cluster without users pays nothing. When the pages
 * take too much memory, the oldest is forgotten, on all members alike.
 */
import { isCount } from "../../count.ts";
import { asciiJson, parsedFields, isListOf } from "./ascii-json.ts";
import { isAccountName } from "./caller.ts";

const PAGE_REVISIONS = 1_024;
/** With few users, this is enough for the last 500,000 revisions that they have written. */
export const AUTHORS_BYTES_MAX: number = 1 << 20;
const PAGE_BYTES = 2 * PAGE_REVISIONS;
/** A page's text has two digits of this base for each revision. */
const BASE = 36;

interface Page {
  readonly number: number;
  readonly names: string[];
  /** For each revision, the place of its author in `names`, counted from 1. 0 means nobody. */
  readonly places: Uint16Array;
  /** The page as it stands in a snapshot. It is undefined after a change. */
  text: string | undefined;
}

export class Authors {
  /** The pages, the oldest first. */
  readonly #pages = new Map<number, Page>();
  #last: Page | undefined;
  /** The places of the names of the last page. */
  readonly #placeOf = new Map<string, number>();
  #bytes = 0;

  /** Returns "" if the application, an expiry or nobody known has written the revision. */
  of(revision: number): string {
    const page = this.#pages.get(Math.floor(revision / PAGE_REVISIONS));
    const place = page?.places[revision % PAGE_REVISIONS] ?? 0;
    return place === 0 ? "" : page!.names[place - 1]!;
  }

  /** Revisions must be noted in their order. */
  note(revision: number, user: string): void {
    const number = Math.floor(revision / PAGE_REVISIONS);
    const page = this.#last?.number === number ? this.#last : this.#addPage(number);
    page.places[revision % PAGE_REVISIONS] = this.#placeOf.get(user) ?? this.#addName(page, user);
    page.text = undefined;
    while (this.#bytes > AUTHORS_BYTES_MAX) this.#forgetOldest();
  }

  #addPage(number: number): Page {
    this.#last = { number, names: [], places: new Uint16Array(PAGE_REVISIONS), text: undefined };
    this.#pages.set(number, this.#last);
    this.#placeOf.clear();
    this.#bytes += PAGE_BYTES;
    return this.#last;
  }

  #addName({ names }: Page, name: string): number {
    this.#placeOf.set(name, names.push(name));
    this.#bytes += name.length;
    return names.length;
  }

  #forgetOldest(): void {
    const { number, names } = this.#pages.values().next().value!;
    this.#pages.delete(number);
    this.#bytes -= names.reduce((bytes, name) => bytes + name.length, PAGE_BYTES);
  }

  /** Returns a function for each page, which returns the page as it is now, as JSON. */
  copy(): (() => string)[] {
    return Array.from(this.#pages.values(), (page) => {
      // Only the last page still changes. The texts of the others are made when they are needed.
      const text = page === this.#last ? textOf(page) : undefined;
      return () => text ?? textOf(page);
    });
  }

  /** Takes one parsed text of copy(). Returns false if no state could hold it. */
  restore(parsed: unknown): boolean {
    const { page: number, names, places } = parsedFields(parsed);
    if (!isCount(number) || number <= (this.#last?.number ?? -1) || !isListOf(names, PAGE_REVISIONS, isAccountName)) return false;
    if (typeof places !== "string" || places.length !== 2 * PAGE_REVISIONS) return false;
    const page = this.#addPage(number);
    for (const name of names) this.#addName(page, name);
    for (let at = 0; at < PAGE_REVISIONS; at++) {
      const place = Number.parseInt(places.slice(2 * at, 2 * at + 2), BASE);
      if (!(place >= 0 && place <= names.length)) return false;
      page.places[at] = place;
    }
    return this.#bytes <= AUTHORS_BYTES_MAX;
  }
}

function textOf(page: Page): string {
  const digits = (): string => Array.from(page.places, (place) => place.toString(BASE).padStart(2, "0")).join("");
  return (page.text ??= asciiJson({ page: page.number, names: page.names, places: digits() }));
}
