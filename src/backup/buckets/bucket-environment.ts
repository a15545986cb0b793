/** Completes a backup's location from the process's environment, following the conventions of the AWS tools. */
import { EngineError, invalidArgument, messageOf } from "../../errors.ts";
import { proxyFor, readProxyVariables } from "../../host/network/node-proxy.ts";
import { isS3Endpoint, type BackupLocation, type S3Credentials } from "../options.ts";
import loadAwsCredentials from "./load-aws-credentials.cts";
import type { BucketAddress } from "./open-bucket.ts";

export type Variables = Readonly<Record<string, string | undefined>>;

/** In a variable, so that a bundler does not require this optional package. */
const PROVIDER_CHAIN_PACKAGE: string = ["@aws-sdk", "credential-provider-node"].join("/");
/** By default, the SDK's request to a silent STS or SSO endpoint keeps the process alive for many minutes. */
const PROVIDER_CLIENT_CONFIG = { requestHandler: { connectionTimeout: 5_000, socketTimeout: 5_000 } };
/** Tigris's own endpoints, and those of Railway's buckets, which it hosts. */
const TIGRIS_HOST = /(?:^|\.)(?:tigris\.dev|t3\.storage\.dev|storageapi\.dev|storage\.railway\.app)$/;

export function isTigris(endpoint: string): boolean {
  return TIGRIS_HOST.test(URL.parse(endpoint)?.hostname ?? "");
}

export function processVariables(): Variables {
  // oxlint-disable-next-line node/no-process-env -- the AWS variables are the standard way to configure S3
  return process.env;
}

/** The URL must have passed checkBackupLocation(). Throws INVALID_ARGUMENT. */
export function resolveBucketAddress(text: string, env: Variables = processVariables()): BucketAddress {
  const { protocol, hostname: bucket, pathname, searchParams } = new URL(text);
  if (protocol === "file:") return { kind: "file", url: text };
  let prefix: string;
  try {
    prefix = pathname
      .split("/")
      .map((segment) => (segment === "" ? "" : `${decodeURIComponent(segment)}/`))
      .join("");
  } catch {
    throw invalidArgument("url", `the prefix of ${text} is not valid UTF-8`);
  }
  const region = searchParams.get("region") ?? (env["AWS_REGION"] || env["AWS_DEFAULT_REGION"] || "us-east-1");
  const custom = searchParams.get("endpoint") ?? (env["AWS_ENDPOINT_URL_S3"] || env["AWS_ENDPOINT_URL"] || undefined);
  const endpoint = custom ?? `https://s3.${region}.amazonaws.com${region.startsWith("cn-") ? ".cn" : ""}`;
  if (!isS3Endpoint(endpoint)) throw invalidArgument("AWS_ENDPOINT_URL", "must be an http: or https: URL without credentials");
  // Tigris serves newer buckets only in the virtual-hosted style. A wildcard certificate does not cover a name with dots.
  const isVirtualHosted = (custom === undefined || isTigris(custom)) && !bucket.includes(".");
  const isPathStyle = (searchParams.get("pathStyle") ?? String(!isVirtualHosted)) === "true";
  const origin = endpoint.replace(/\/$/, "");
  const root = isPathStyle ? `${origin}/${bucket}/` : `${origin.replace("://", `://${bucket}.`)}/`;
  const proxy = readProxyVariables(env);
  try {
    if (URL.canParse(root)) proxyFor(new URL(root), proxy);
  } catch {
    throw invalidArgument(root.startsWith("https:") ? "HTTPS_PROXY" : "HTTP_PROXY", "must be an http: or https: URL");
  }
  const url = `s3://${bucket}/${prefix}`.slice(0, -1);
  return { kind: "s3", url, root, prefix, region, encryptionHeaders: encryptionHeadersOf(searchParams), proxy };
}

function encryptionHeadersOf(parameters: URLSearchParams): Readonly<Record<string, string>> {
  const algorithm = parameters.get("serverSideEncryption");
  const keyId = parameters.get("kmsKeyId");
  if (algorithm === null && keyId === null) return {};
  return {
    "x-amz-server-side-encryption": algorithm ?? "aws:kms",
    ...(keyId === null ? {} : { "x-amz-server-side-encryption-aws-kms-key-id": keyId }),
  };
}

/** The cause of an UNAUTHENTICATED error if no credentials are configured. Unlike a provider's failure, a retry cannot fix it. */
export class MissingCredentialsError extends Error {}

/** The loader uses the callback, else the environment, else the AWS provider chain. It rejects with UNAUTHENTICATED. */
export function createCredentialsLoader(
  callback: BackupLocation["credentials"],
  env: Variables = processVariables(),
): () => Promise<S3Credentials> {
  let provider = callback;
  return async () => {
    try {
      provider ??= env["AWS_ACCESS_KEY_ID"] ? () => readCredentials(env) : await loadProviderChain();
      const { accessKeyId, secretAccessKey, sessionToken, expiration } = await provider();
      if (typeof accessKeyId !== "string" || typeof secretAccessKey !== "string" || secretAccessKey === "")
        throw new MissingCredentialsError("the access key ID or the secret access key is missing");
      return {
        accessKeyId,
        secretAccessKey,
        sessionToken: typeof sessionToken === "string" && sessionToken !== "" ? sessionToken : undefined,
        expiration: expiration === undefined ? undefined : new Date(expiration),
      };
    } catch (cause) {
      const reason = messageOf(cause);
      throw new EngineError("UNAUTHENTICATED", `failed to get credentials for S3: ${reason}`, { reason }, { cause });
    }
  };
}

function readCredentials(env: Variables): S3Credentials {
  return {
    accessKeyId: env["AWS_ACCESS_KEY_ID"] ?? "",
    secretAccessKey: env["AWS_SECRET_ACCESS_KEY"] ?? "",
    sessionToken: env["AWS_SESSION_TOKEN"],
  };
}

async function loadProviderChain(): Promise<() => Promise<S3Credentials>> {
  // Fall back to import(), which works in ES module bundles that lack require(), and which reports why loading has failed.
  const chain = ((loadAwsCredentials as () => unknown)() ??
    (await import(/* webpackIgnore: true */ /* @vite-ignore */ PROVIDER_CHAIN_PACKAGE).catch((cause: unknown) => {
      const advice =
        "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, " +
        `or install ${PROVIDER_CHAIN_PACKAGE} to use profiles and IAM roles`;
      throw new MissingCredentialsError(advice, { cause });
    }))) as { defaultProvider(options: object): () => Promise<S3Credentials> };
  // Create a new provider for each call, and bypass the SDK's file cache. Both keep credentials indefinitely, which would hide a
  // rotation. The bucket has its own cache.
  return () => chain.defaultProvider({ ignoreCache: true, clientConfig: PROVIDER_CLIENT_CONFIG })();
}
