/** Adds a node's unreachable peers to error messages. */

/** Maximum number of connection problems listed in an error message. */
const PEER_PROBLEMS_LISTED_MAX = 3;

export function withPeerProblems(message: string, problems: readonly string[]): string {
  if (problems.length === 0) return message;
  const more = problems.length > PEER_PROBLEMS_LISTED_MAX ? `; and ${problems.length - PEER_PROBLEMS_LISTED_MAX} more` : "";
  return `${message}. Cannot connect to ${problems.slice(0, PEER_PROBLEMS_LISTED_MAX).join("; ")}${more}`;
}
