/** How each hosting platform runs the example, from its documentation and from our configuration file for it. */
import assert from "node:assert/strict";
import { parse as parseToml } from "smol-toml";
import { parse as parseYaml, parseAllDocuments } from "yaml";
import { readText } from "../support/paths.ts";

export interface Instance {
  readonly name: string;
  readonly release: string;
  readonly ipv6: string;
}

export interface Platform {
  /** With "ipv6", each host also has an IPv4 address that only reaches the bucket and the load balancer. */
  readonly network: "ipv4" | "ipv6";
  readonly signal: "SIGINT" | "SIGTERM";
  readonly graceMs: number;
  /**
   *   in place     restarts one host at a time, with its address and an empty disk
   *   rolling      adds one new replica, and then stops one old one
   *   overlapping  starts all new replicas, and then stops all old ones together
   *   recreate     stops all old replicas, and then starts the new ones
   */
  readonly order: "in place" | "rolling" | "overlapping" | "recreate";
  /** How long an old replica keeps running once its replacement is ready. */
  readonly overlapMs: number;
  readonly replicas: number;
  readonly readinessPath: string;
  /** The file of a service that can only dial out, and is deployed at the same time. */
  readonly worker?: string;
  readonly bucket?: "volume";
  variables(instance: Instance, isWorker: boolean): Readonly<Record<string, string>>;
}

// oxlint-disable-next-line typescript/no-explicit-any -- the assertions and the runs check these files
type Settings = any;

const read = (name: string): string => readText(`examples/two-replicas/${name}`);
const fly: Settings = parseToml(read("fly.toml"));
// Only Railway's own package can evaluate this file.
const railway: Settings = Object.fromEntries(
  [...read(".railway/railway.ts").matchAll(/^ +(\w+): "?([\w/]+)"?,$/gm)].map((match) => match.slice(1)),
);
const [web, worker]: Settings = parseYaml(read("render.yaml")).services;
const { app: compose }: Settings = parseYaml(read("compose.yaml")).services;
const { spec: kubernetes }: Settings = parseAllDocuments(readText("deploy/kubernetes/app.yaml")).at(-1)!.toJS();
assert.equal(fly.deploy.strategy, "rolling");
const { spec: pod } = kubernetes.template;
assert.deepEqual(kubernetes.strategy.rollingUpdate, { maxSurge: 1, maxUnavailable: 0 });

const BASE = {
  network: "ipv4",
  signal: "SIGTERM",
  graceMs: 30_000,
  overlapMs: 0,
  replicas: 2,
  readinessPath: "/readyz",
} as const;

const flyVariables = ({ name, release, ipv6 }: Instance): Record<string, string> => ({
  FLY_MACHINE_ID: name,
  FLY_PRIVATE_IP: ipv6,
  FLY_IMAGE_REF: `registry.example.com/app:${release}`,
});
const railwayVariables = ({ name, release }: Instance): Record<string, string> => ({
  RAILWAY_REPLICA_ID: name,
  RAILWAY_DEPLOYMENT_ID: release,
});

export const PLATFORMS: Readonly<Record<string, Platform>> = {
  "Fly.io": {
    ...BASE,
    network: "ipv6",
    signal: fly.kill_signal ?? "SIGINT",
    graceMs: 1_000 * fly.kill_timeout,
    order: "in place",
    readinessPath: fly.http_service.checks[0].path,
    variables: (instance) => ({ ...flyVariables(instance), ...fly.env }),
  },
  "Fly.io with blue-green deployments and its default grace": {
    ...BASE,
    network: "ipv6",
    signal: "SIGINT",
    graceMs: 5_000,
    order: "overlapping",
    variables: flyVariables,
  },
  // Its older environments have IPv6 only, and no variable has the address.
  Railway: {
    ...BASE,
    network: "ipv6",
    graceMs: 1_000 * railway.RAILWAY_DEPLOYMENT_DRAINING_SECONDS,
    order: "overlapping",
    replicas: Number(railway.replicas),
    readinessPath: railway.healthcheck,
    variables: (instance) => ({
      ...railwayVariables(instance),
      RAILWAY_DEPLOYMENT_DRAINING_SECONDS: railway.RAILWAY_DEPLOYMENT_DRAINING_SECONDS,
    }),
  },
  "Railway with only a health check": { ...BASE, graceMs: 0, order: "overlapping", variables: railwayVariables },
  Render: {
    ...BASE,
    graceMs: 1_000 * web.maxShutdownDelaySeconds,
    order: "overlapping",
    overlapMs: 60_000,
    replicas: web.numInstances,
    readinessPath: web.healthCheckPath,
    worker: String(worker.dockerCommand).replace("node ", ""),
    variables: ({ name, release }, isWorker) => ({
      RENDER_SERVICE_TYPE: (isWorker ? worker : web).type,
      RENDER_INSTANCE_ID: name,
      RENDER_GIT_COMMIT: release,
      // An empty variable counts as unset.
      ...(isWorker && { D_ENGINE_BACKUP_URL: "", D_ENGINE_BACKUP_ENCRYPTION_KEY: "" }),
    }),
  },
  Compose: {
    ...BASE,
    graceMs: 1_000 * Number.parseInt(compose.stop_grace_period, 10),
    order: "recreate",
    replicas: compose.deploy.replicas,
    bucket: "volume",
    variables: () => ({ D_ENGINE_CLOSE_TIMEOUT: compose.environment.D_ENGINE_CLOSE_TIMEOUT }),
  },
  Kubernetes: {
    ...BASE,
    graceMs: 1_000 * (pod.terminationGracePeriodSeconds - pod.containers[0].lifecycle.preStop.sleep.seconds),
    order: "rolling",
    overlapMs: 1_000 * kubernetes.minReadySeconds,
    replicas: kubernetes.replicas,
    variables: ({ name, release }) => ({ KUBERNETES_SERVICE_HOST: "10.96.0.1", HOSTNAME: `app-${release}-${name}` }),
  },
  // No variable names the release.
  "Amazon ECS": {
    ...BASE,
    order: "overlapping",
    overlapMs: 15_000,
    variables: () => ({ ECS_CONTAINER_METADATA_URI_V4: "http://169.254.170.2/v4" }),
  },
};
