/**
 * Recognizes the hosting platform by its environment variables (docs/discovery.md#deploy-two-replicas). The facts are
 * those of each vendor's documentation. Even without discovery, the platform's grace period is the default deadline of
 * close().
 */

export interface HostingPlatform {
  readonly name: string;
  /** The time between the stop signal and SIGKILL. It is the platform's default, unless a variable reveals another. */
  readonly graceMs: number;
  /** Whether replicas accept connections from each other, can only dial others that do, or have no network in common. */
  readonly network: "peer" | "dial-only" | "none";
  /** This replica's address in the private network, if a variable has it. */
  readonly address?: string | undefined;
  /** Differs between replicas that a deployment does not start and stop together. */
  readonly release?: string | undefined;
}

type Environment = Readonly<Record<string, string | undefined>>;

/** Returns undefined elsewhere, such as on a developer's machine or under Compose. */
export function detectHostingPlatform(env: Environment): HostingPlatform | undefined {
  if (env["FLY_MACHINE_ID"])
    return { name: "Fly.io", graceMs: 5_000, network: "peer", address: env["FLY_PRIVATE_IP"], release: env["FLY_IMAGE_REF"] };
  if (env["RAILWAY_REPLICA_ID"]) {
    const graceMs = 1_000 * (Number(env["RAILWAY_DEPLOYMENT_DRAINING_SECONDS"]) || 0);
    return { name: "Railway", graceMs, network: "peer", release: env["RAILWAY_DEPLOYMENT_ID"] };
  }
  if (env["RENDER_SERVICE_TYPE"]) {
    const network = ["worker", "cron"].includes(env["RENDER_SERVICE_TYPE"]) ? "dial-only" : "peer";
    return { name: "Render", graceMs: 30_000, network, release: env["RENDER_GIT_COMMIT"] };
  }
  if (env["DYNO"]) {
    const address = env["HEROKU_PRIVATE_IP"];
    return {
      name: "Heroku",
      graceMs: 30_000,
      network: address ? "peer" : "none",
      address,
      release: env["HEROKU_RELEASE_VERSION"],
    };
  }
  // Knative sets the same variables on Kubernetes, whose pods reach each other.
  if (env["KUBERNETES_SERVICE_HOST"] && !env["CONTAINER_APP_REPLICA_NAME"])
    // The pods of a ReplicaSet or StatefulSet differ only in the last part of their names.
    return { name: "Kubernetes", graceMs: 30_000, network: "peer", release: /^(.+)-/.exec(env["HOSTNAME"] ?? "")?.[1] };
  if (env["K_SERVICE"]) return { name: "Cloud Run", graceMs: 10_000, network: "none", release: env["K_REVISION"] };
  if (env["ECS_CONTAINER_METADATA_URI_V4"]) return { name: "Amazon ECS", graceMs: 30_000, network: "peer" };
  if (env["CONTAINER_APP_REPLICA_NAME"])
    return { name: "Azure Container Apps", graceMs: 30_000, network: "peer", release: env["CONTAINER_APP_REVISION"] };
  return undefined;
}

/** The advice for a platform whose `network` is "none". */
export function describeMissingNetwork({ name }: HostingPlatform): string {
  return (
    `Replicas on ${name} cannot reach each other, ` +
    `so run \`d-engine serve\` elsewhere, and use connect() instead of Engine.open()`
  );
}
