/** Explains an error with the peers that a node cannot reach. */

/** Maximum number of problems listed in an error. */
const NAMED_MAX = 3;

/** Appends the peer connection problems to a message. */
export function withProblems(message: string, problems: readonly string[]): string {
  if (problems.length === 0) return message;
  const more = problems.length > NAMED_MAX ? `; and ${problems.length - NAMED_MAX} more` : "";
  return `${message}. Cannot connect to ${problems.slice(0, NAMED_MAX).join("; ")}${more}`;
}
