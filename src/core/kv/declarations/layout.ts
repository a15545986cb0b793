/**
 * Layouts describe the bytes of a feature's commands. Fields are encoded in the order of the layout's properties, without
 * padding. Numbers are little-endian, and a byte string is preceded by its length as a u32.
 *
 * A layout with optional fields starts with a varint that has one bit for each of them, from the lowest. Only those whose bit is
 * set are encoded, so a field that a command does not use costs it nothing.
 */
import { assert } from "../../assert.ts";
import type { ByteReader } from "../../byte-reader.ts";
import type { ByteWriter } from "../../bytes.ts";
import { leaseFromWords, writeLease } from "../table/lease-id.ts";

/** Writing does not validate. Reading never throws: an invalid value invalidates the reader. */
export interface Codec<T> {
  readonly read: (reader: ByteReader) => T;
  readonly write: (writer: ByteWriter, value: T) => void;
  /** Set for a field that may be undefined. A flag is also absent if it is false. The functions encode one that is present. */
  readonly optional?: "value" | "flag";
}

/** A codec for every property of `T`, except for the tag of a command. */
export type Layout<T> = { readonly [Name in Exclude<keyof T, "kind">]: Codec<T[Name]> };

export const FLAG: Codec<boolean> = { read: (reader) => reader.flag(), write: (writer, value) => writer.u8(Number(value)) };

/** A flag that a sender may omit, which means false. */
export const OPTIONAL_FLAG: Codec<boolean | undefined> = { optional: "flag", read: () => true, write: () => {} };

export function optionalField<T>({ read, write }: Codec<T>): Codec<T | undefined> {
  return { optional: "value", read, write: write as Codec<T | undefined>["write"] };
}

/** Two u32, high word first. A command with a field named `lease` requires permission to use that lease. */
export const LEASE: Codec<string> = {
  read(reader) {
    const lease = leaseFromWords(reader.u32(), reader.u32());
    reader.check(lease !== undefined);
    return lease ?? "";
  },
  write: writeLease,
};

/** A byte string with a length in this range. It is read as a view of the input. */
export function bytesField(min: number, max: number): Codec<Uint8Array> {
  return {
    read(reader) {
      const bytes = reader.bytes(max);
      reader.check(bytes.length >= min);
      return bytes;
    },
    write: (writer, bytes) => writer.bytes(bytes),
  };
}

/** An integer in this range, as an f64. With a `max` of Infinity, that is the only value allowed beyond the safe integers. */
export function integerField(min: number, max: number = Number.MAX_SAFE_INTEGER): Codec<number> {
  return {
    read(reader) {
      const value = reader.f64();
      reader.check((Number.isSafeInteger(value) || value === max) && value >= min && value <= max);
      return value;
    },
    write: (writer, value) => writer.f64(value),
  };
}

export function u32Field(min = 0, max = 0xffff_ffff): Codec<number> {
  return {
    read(reader) {
      const value = reader.u32();
      reader.check(value >= min && value <= max);
      return value;
    },
    write: (writer, value) => writer.u32(value),
  };
}

/** A u8 with the value's position in `values`, which is therefore append-only. */
export function choiceField<const T>(values: readonly T[]): Codec<T> {
  return {
    read(reader) {
      const value = values[reader.u8()];
      reader.check(value !== undefined);
      return value ?? values[0]!;
    },
    write: (writer, value) => writer.u8(values.indexOf(value)),
  };
}

/** A list field, whose layout is exposed so that it can be unrolled. */
interface ListCodec<T> extends Codec<readonly T[]> {
  readonly layout: Layout<T>;
  readonly max: number;
}

/** A u32 count, followed by that many items. */
export function listField<T>(max: number, layout: Layout<T>, item: Codec<T> = codecOf(layout)): ListCodec<T> {
  return {
    layout,
    max,
    read(reader) {
      const count = reader.u32();
      const items: T[] = [];
      reader.check(count <= max);
      while (items.length < count && count <= max) items.push(item.read(reader));
      return items;
    },
    write(writer, items) {
      writer.u32(items.length);
      for (const each of items) item.write(writer, each);
    },
  };
}

/** Returns a list field whose items have a generated codec. */
export function unrollList<T>(field: Codec<readonly T[]>, unroll: (item: Layout<T>) => Codec<T>): Codec<readonly T[]> {
  const { max, layout } = field as ListCodec<T>;
  return listField(max, layout, unroll(layout));
}

/** Interprets a layout. That takes about twice the CPU time of the code that scripts/codecs.ts generates for hot commands. */
export function codecOf<T>(layout: Layout<T>, tag: { readonly kind?: string } = {}): Codec<T> {
  let bits = 0;
  const entries = Object.entries(layout) as [keyof T, Codec<T[keyof T]>][];
  const fields = entries.map(([name, field]) => ({ name, field, bit: field.optional === undefined ? 0 : 1 << bits++ }));
  assert(bits < 31, "a layout's bits fit a positive 32-bit integer");
  return {
    read(reader) {
      const value = { ...tag } as Record<keyof T, unknown>;
      const present = bits === 0 ? 0 : reader.varint();
      reader.check(present < 1 << bits);
      for (const { name, field, bit } of fields) value[name] = (present & bit) === bit ? field.read(reader) : undefined;
      return value as T;
    },
    write(writer, value) {
      let present = 0;
      for (const { name, field, bit } of fields)
        if (bit !== 0 && (field.optional === "flag" ? value[name] : value[name] !== undefined)) present |= bit;
      if (bits > 0) writer.varint(present);
      for (const { name, field, bit } of fields) if ((present & bit) === bit) field.write(writer, value[name]);
    },
  };
}
