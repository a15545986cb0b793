/** Finds the `D_ENGINE_*` variables that somebody has set for d-engine. */

export type EnvironmentVariables = Readonly<Record<string, string | undefined>>;

/**
 * Returns whether Kubernetes or a Docker link has derived this variable from the name of a service, such as "d-engine" or "etcd".
 * The value tells such a variable from a guess at a setting, like D_ENGINE_PEER_PORT=2380.
 */
export function isServiceLink(name: string, value: string): boolean {
  if (name.endsWith("_PORT") && /^(?:tcp|udp|sctp):\/\//.test(value)) return true;
  if (name.endsWith("_NAME") && /^\/[\w.-]+\/(?:d.engine|etcd)[\w.-]*$/i.test(value)) return true;
  return /_(?:SERVICE_HOST|SERVICE_PORT(?:_\w+)?|PORT_\d+_(?:TCP|UDP|SCTP)(?:_\w+)?|ENV_.+)$/.test(name);
}

/** An empty variable counts as unset. */
export function findVariables(env: EnvironmentVariables): ReadonlyMap<string, string> {
  const variables = new Map<string, string>();
  for (const [key, value] of Object.entries(env)) {
    // `node --env-file` makes a byte order mark part of the first name.
    const [name, text] = [key.trim(), String(value ?? "")];
    if (/^D_ENGINE_/i.test(name) && text.trim() !== "" && !isServiceLink(name, text) && (name === key || !env[name]))
      variables.set(name, text);
  }
  return variables;
}
