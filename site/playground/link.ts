/** Encodes a run in a URL's fragment, which is never sent to the host. */
import * as v from "valibot";
import { fromBase64Url, toBase64Url } from "./base64url.ts";
import { FAULTS_MAX, PROGRAM_CHARS_MAX, RUN_MS_MAX, SEED_MAX } from "./limits.ts";
import { FAULT_KINDS, integer, isValidFault, type Fault, type Run } from "./protocol.ts";
import { SCENARIOS, type Scenario } from "./scenarios.ts";

export interface Link {
  readonly scenario: Scenario;
  readonly run: Run;
  /** Where the replay stops, and the trace hash that the link's author saw there. */
  readonly atMs?: number | undefined;
  readonly traceHash?: string | undefined;
}

export function formatLink({ scenario, run, atMs, traceHash }: Link): string {
  const fields = {
    scenario: scenario.id,
    seed: run.seed,
    nodes: run.size,
    faults: run.faults.map((fault) => [fault.atMs, fault.kind, ...fault.names].join(".")).join("_") || undefined,
    at: atMs,
    trace: traceHash,
    code: run.program === scenario.program ? undefined : toBase64Url(new TextEncoder().encode(run.program)),
  };
  return `#${Object.entries(fields)
    .flatMap(([name, value]) => (value === undefined ? [] : `${name}=${value}`))
    .join("&")}`;
}

/** Throws if a field is invalid, rather than show a different run. */
export function parseLink(fragment: string): Link {
  const fields = new URLSearchParams(fragment.slice(1));
  function read<T>(name: string, parse: (text: string) => T): T | undefined {
    try {
      return fields.has(name) ? parse(fields.get(name)!) : undefined;
    } catch (cause) {
      throw new Error(`This link has an invalid "${name}" field. Check that it was copied in full, or choose a scenario.`, {
        cause,
      });
    }
  }
  const id = read("scenario", (text) => v.parse(v.picklist(SCENARIOS.map((each) => each.id)), text));
  const scenario = SCENARIOS.find((each) => each.id === id) ?? SCENARIOS[0]!;
  const size = read("nodes", (text) => v.parse(v.picklist([3, 5]), Number(text))) ?? 3;
  return {
    scenario,
    run: {
      size,
      seed: read("seed", (text) => v.parse(integer(SEED_MAX), Number(text))) ?? 1,
      program:
        read("code", (text) =>
          v.parse(v.pipe(v.string(), v.maxLength(PROGRAM_CHARS_MAX)), new TextDecoder().decode(fromBase64Url(text))),
        ) ?? scenario.program,
      faults: read("faults", (text) => parseFaults(text.split("_"), size)) ?? [],
    },
    atMs: read("at", parseTime),
    traceHash: read("trace", String),
  };
}

const parseTime = (text: string): number => v.parse(integer(RUN_MS_MAX), Number(text));

function parseFaults(items: readonly string[], size: number): Fault[] {
  if (items.length > FAULTS_MAX) throw new RangeError("too many faults");
  const faults = items.map((item) => {
    const [time = "", word, ...names] = item.split(".");
    const kind = v.parse(v.picklist(FAULT_KINDS), word);
    if (!isValidFault(kind, names, size)) throw new RangeError(`invalid nodes in ${item}`);
    return { atMs: parseTime(time), kind, names };
  });
  return faults.sort((a, b) => a.atMs - b.atMs);
}
