/** The code of a rejected handshake. The frame has only text in every protocol version, so a fixed prefix is the code. */

const PREFIXES = {
  /** The dialer belongs to another cluster. */
  cluster: "cluster: ",
  /** The cluster has recorded another data directory for the dialer. */
  incarnation: "incarnation: ",
  /** The dialer is no member. It concludes that it was removed once a majority says so. */
  unknown: "unknown: ",
  /** The dialer's version is too old. It stops once a majority says so. */
  level: "level: ",
  /** The dialer runs on a copy of a running member's data directory. */
  twin: "twin: ",
  /** It will soon be reconsidered, so the dialer tries again without the usual backoff. */
  retry: "retry: ",
  /** Another member listens at the address. */
  otherMember: "found member ",
  /** The dialer has reached itself, or a copy. */
  sameId: "a process with the same member ID ",
} as const;

type Code = keyof typeof PREFIXES;

export interface HandshakeRejection {
  /** Undefined if the dialer can only report the rejection. */
  readonly code: Code | undefined;
  /** For people. Its wording may change. */
  readonly detail: string;
}

const CODES = Object.keys(PREFIXES) as Code[];

export function formatHandshakeRejection(code: Code, detail: string): string {
  return PREFIXES[code] + detail;
}

export function parseHandshakeRejection(reason: string): HandshakeRejection {
  const code = CODES.find((each) => reason.startsWith(PREFIXES[each]));
  return { code, detail: code === undefined ? reason : reason.slice(PREFIXES[code].length) };
}
