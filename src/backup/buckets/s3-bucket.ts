/**
 * A bucket on a server with S3's API. It uses only what every provider supports: single PUTs with a
 * Content-Length, a Content-MD5 and a signed payload hash, and no chunked encoding or newer checksums. Requests go
 * through node:http, because fetch() does not report the progress of an upload.
 *
 * The bucket's region and the server's time are learned from rejections, so an ordinary call is one request.
 */
import { createHash } from "node:crypto";
import type { IncomingHttpHeaders, OutgoingHttpHeaders } from "node:http";
import { AwsV4Signer } from "aws4fetch";
import { EngineError, messageOf } from "../../errors.ts";
import { raceTimer, dateOf, withUnrefTimers, type Clock } from "../../host/time/clock.ts";
import type { ProxyVariables } from "../../host/network/node-proxy.ts";
import { BACKUP_OBJECT_BYTES_MAX, S3_CONDITIONS_RECHECK_MS, S3_CREDENTIALS_REFRESH_MS } from "../limits.ts";
import { isS3Region, type S3Credentials } from "../options.ts";
import { ExpiredRequestError, checkListingSize, type Bucket, type ListedObject } from "./bucket.ts";
import { S3Connections } from "./s3-connections.ts";

/** A request fails once it has made no progress for this long. There is no limit on a slow one that progresses. */
const S3_STALL_MS = 15_000;
/** A body is written in pieces of this size, each of which counts as progress. */
const S3_WRITE_BYTES = 64 << 10;
/** A piece of a response counts as at least this much toward the size limit, which covers the buffer that holds it. */
const S3_CHUNK_BYTES_MIN = 256;
/** A rejected request is sent again at most this often: once each for the region, the time and the credentials. */
const S3_CORRECTIONS_MAX = 3;
/** A rejection is blamed on a clock that is off by more than this. Servers tolerate 5 to 15 minutes, and report whole seconds. */
const S3_CLOCK_SKEW_MS = 60_000;

/** An S3 URL, with the defaults from the environment applied. */
export interface S3Address {
  readonly url: string;
  /** The bucket's HTTP URL, which ends with a slash. */
  readonly root: string;
  /** Empty, or ends with a slash. */
  readonly prefix: string;
  readonly region: string;
  /** The server-side encryption headers of each PUT. */
  readonly encryptionHeaders: Readonly<Record<string, string>>;
  readonly proxy: ProxyVariables;
}

/** What one attempt was signed with. A concurrent request may have corrected it since. */
interface Signing extends Pick<S3Address, "root" | "region"> {
  readonly offsetMs: number;
  readonly credentials: S3Credentials;
}

interface S3Request {
  readonly method: "GET" | "HEAD" | "PUT" | "DELETE";
  /** The object, or the prefix of a listing. */
  readonly name: string;
  /** Present for a listing. */
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
  /** Delays the last byte of the body. */
  readonly hold?: (() => Promise<void>) | undefined;
}

interface S3Response {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
}

/** The server closed a pooled connection as it was being reused. */
class IdleConnectionClosed extends Error {}

const NO_BODY = new Uint8Array(0);
/** The region in the host name of one of AWS's endpoints. */
const AWS_HOST_REGION = /(?<=^https?:\/\/[^/]+\.)[a-z]+(?:-[a-z]+)+-\d+(?=\.amazonaws\.com(?:\.cn)?\/)/;

const DENIAL_ADVICE: Readonly<Partial<Record<S3Request["method"], string>>> = {
  PUT: ", and whether the bucket's policy requires the URL parameter serverSideEncryption",
  DELETE: ", or keep backups for longer than the bucket protects its objects",
};

export class S3Bucket implements Bucket {
  readonly url: string;
  readonly endpoint: string;
  readonly #address: S3Address;
  #isReferenced = true;
  #clock: Clock;
  readonly #loadCredentials: () => Promise<S3Credentials>;
  readonly #connections: S3Connections;
  /** For each request in flight, the function that aborts it. */
  readonly #inFlight = new Set<(error: Error) => void>();
  #target: Pick<S3Address, "root" | "region">;
  /** How far the server's clock is ahead of this host's. */
  #offsetMs = 0;
  #credentials: { readonly value: S3Credentials; readonly refreshAt: number } | undefined;
  #isRefreshing = false;
  #hasAcceptedCondition = false;
  #unconditionalUntil = Number.NEGATIVE_INFINITY;
  #onUnconditionalWrite: (() => void) | undefined;
  #isClosed = false;

  constructor(address: S3Address, loadCredentials: () => Promise<S3Credentials>, clock: Clock) {
    this.url = address.url;
    this.endpoint = address.root;
    this.#address = address;
    this.#clock = clock;
    this.#loadCredentials = loadCredentials;
    this.#connections = new S3Connections(address.proxy);
    this.#target = { root: address.root, region: address.region };
  }

  /**
   * Sends a conditional PUT. It falls back to an unconditional one only if the server has never accepted a condition and responds
   * with NotImplemented twice in a row. Discovery's objects never do, because their condition prevents a split brain.
   */
  async create(name: string, body: Uint8Array, hold?: () => Promise<void>): Promise<boolean> {
    const headers = { ...this.#address.encryptionHeaders, ...checksumHeader(body) };
    const request: S3Request = { method: "PUT", name, body, headers, hold };
    const needsCondition = name.startsWith("discovery/");
    const isKnownUnsupported = !needsCondition && this.#clock.now() < this.#unconditionalUntil;
    for (let attempts = isKnownUnsupported ? 0 : 2; attempts > 0 || this.#hasAcceptedCondition; attempts--) {
      const response = await this.#send({ ...request, headers: { ...headers, "if-none-match": "*" } }, [412, 501]);
      if (response.status !== 501) {
        this.#hasAcceptedCondition = true;
        return response.status !== 412;
      }
      if (this.#hasAcceptedCondition || errorField(response, "Code") !== "NotImplemented") throw this.#toError(request, response);
    }
    if (needsCondition) {
      const reason = "the server does not implement conditional writes (HTTP 501); use another server for discovery";
      throw new EngineError("UNSUPPORTED", this.#describe(request, reason), { feature: "conditional writes", server: this.url });
    }
    await this.#send(request, []);
    this.#onUnconditionalWrite?.();
    this.#onUnconditionalWrite = undefined;
    // The unconditional PUT has succeeded, so the 501 was caused by the condition and not by the encryption headers.
    if (!isKnownUnsupported) this.#unconditionalUntil = this.#clock.now() + S3_CONDITIONS_RECHECK_MS;
    return true;
  }

  onUnconditionalWrite(listener: () => void): void {
    this.#onUnconditionalWrite = listener;
  }

  async get(name: string): Promise<Uint8Array | undefined> {
    const { status, body } = await this.#send({ method: "GET", name }, [404]);
    return status === 404 ? undefined : body;
  }

  async has(name: string): Promise<boolean> {
    return (await this.#send({ method: "HEAD", name }, [404])).status !== 404;
  }

  async list(name: string, visit: (object: ListedObject) => void): Promise<void> {
    const { prefix } = this.#address;
    const tokenDigests = new Set<string>();
    for (let token: string | undefined; ;) {
      const query = { "list-type": "2", prefix: prefix + name, ...(token === undefined ? {} : { "continuation-token": token }) };
      const request: S3Request = { method: "GET", name, query };
      const xml = (await this.#send(request, [])).body.toString();
      // Anything else, such as a proxy's login page, must not pass for an empty bucket.
      if (!/<\/ListBucketResult>\s*$/.test(xml)) throw this.#unavailable(request, "the response is not a bucket listing");
      for (const item of xml.split("<Contents>").slice(1)) {
        const key = xmlField(item, "Key") ?? "";
        const bytes = Number(xmlField(item, "Size")) || 0;
        const storedAtMs = parseTimestamp(xmlField(item, "LastModified"));
        // A substring would keep its whole page in memory.
        const storedAt = storedAtMs === undefined ? undefined : dateOf(storedAtMs);
        if (key.startsWith(prefix + name)) visit({ name: Buffer.from(key.slice(prefix.length)).toString(), bytes, storedAt });
      }
      checkListingSize(this.url, tokenDigests.size);
      if (xmlField(xml, "IsTruncated") !== "true") return;
      token = xmlField(xml, "NextContinuationToken");
      const digest = token && createHash("sha256").update(token).digest("base64");
      if (!digest || tokenDigests.has(digest)) throw this.#unavailable(request, "the listing cannot be continued");
      tokenDigests.add(digest);
    }
  }

  async delete(name: string): Promise<void> {
    await this.#send({ method: "DELETE", name }, [404]);
  }

  unref(): void {
    this.#isReferenced = false;
    this.#clock = withUnrefTimers(this.#clock);
  }

  close(): void {
    this.#isClosed = true;
    for (const abort of this.#inFlight) abort(new Error("the client is closed"));
    this.#connections.close();
  }

  /** Rejects unless the status is a success or one of `expected`. */
  async #send(request: S3Request, expected: readonly number[]): Promise<S3Response> {
    try {
      for (let corrections = 0; ; corrections++) {
        const signing = { ...this.#target, offsetMs: this.#offsetMs, credentials: await this.#getCredentials() };
        const response = await this.#signAndSend(request, signing);
        const { status } = response;
        if ((status >= 200 && status < 300) || expected.includes(status)) return response;
        if (corrections === S3_CORRECTIONS_MAX || !(await this.#correct(request, signing, response)))
          throw this.#toError(request, response);
      }
    } catch (cause) {
      if (EngineError.is(cause)) throw cause;
      // For a host with several addresses, Node.js throws an AggregateError without a message.
      throw this.#unavailable(request, messageOf(cause) || String((cause as NodeJS.ErrnoException).code));
    }
  }

  async #signAndSend(request: S3Request, { root, region, offsetMs, credentials }: Signing): Promise<S3Response> {
    const { method, name, query, body = NO_BODY } = request;
    const { accessKeyId, secretAccessKey, sessionToken } = credentials;
    const parameters = Object.entries(query ?? {}).map(([key, value]) => `${key}=${encodeComponent(value)}`);
    const key = this.#address.prefix + name;
    const path = query === undefined ? key.split("/").map(encodeComponent).join("/") : `?${parameters.join("&")}`;
    const { url, headers } = await new AwsV4Signer({
      method,
      url: root + path,
      headers: { ...request.headers, "x-amz-content-sha256": createHash("sha256").update(body).digest("hex") },
      service: "s3",
      region,
      // oxlint-disable-next-line no-restricted-globals -- this reads no clock
      datetime: new Date(this.#clock.wallNow() + offsetMs).toISOString().replace(/[:-]|\.\d+/g, ""),
      accessKeyId,
      secretAccessKey,
      ...(sessionToken === undefined ? {} : { sessionToken }),
    }).sign();
    const length = method === "PUT" ? { "content-length": body.byteLength } : {};
    const exchange = (): Promise<S3Response> => this.#exchange(url, { ...Object.fromEntries(headers), ...length }, request);
    // Never resend a PUT here: it may have taken effect, and its caller must handle that.
    return exchange().catch((error: unknown) => {
      if (error instanceof IdleConnectionClosed && method !== "PUT") return exchange();
      throw error;
    });
  }

  /**
   * Adopts the region, the time or the credentials whose lack explains a rejection. Returns whether the request
   * should be sent again, which is safe because it had no effect. Responses to HEAD have only their headers.
   */
  async #correct({ method }: S3Request, signing: Signing, response: S3Response): Promise<boolean> {
    const { status, headers } = response;
    if (![301, 307, 400, 401, 403].includes(status)) return false;
    const region = headers["x-amz-bucket-region"] ?? errorField(response, "Region");
    if (typeof region === "string" && isS3Region(region) && region !== signing.region) {
      // Location is ignored, so that a response cannot send the session token and the data elsewhere.
      this.#target = { root: signing.root.replace(AWS_HOST_REGION, region), region };
      return true;
    }
    if (status < 400) return false;
    const offsetMs = (parseTimestamp(headers.date) ?? Number.NaN) - this.#clock.wallNow();
    if (Math.abs(offsetMs - signing.offsetMs) > S3_CLOCK_SKEW_MS) {
      this.#offsetMs = offsetMs;
      return true;
    }
    if (!isDenial(response) && method !== "HEAD") return false;
    const fresh = await this.#refresh();
    return (["accessKeyId", "secretAccessKey", "sessionToken"] as const).some(
      (field) => fresh[field] !== signing.credentials[field],
    );
  }

  /** Resolves only when the whole response has arrived. */
  #exchange(url: URL, headers: OutgoingHttpHeaders, { method, body = NO_BODY, hold }: S3Request): Promise<S3Response> {
    if (this.#isClosed) return Promise.reject(new Error("the client is closed"));
    return new Promise((resolve, reject) => {
      const connecting = new AbortController();
      const request = this.#connections.request(url, method, headers, connecting.signal);
      if (!this.#isReferenced) request.on("socket", (socket) => socket.unref());
      const fail = (error: Error): void => {
        reject(error);
        request.destroy();
        connecting.abort();
      };
      this.#inFlight.add(fail);
      const onStall = (): void => fail(new Error(`no progress for ${S3_STALL_MS} ms`));
      let timer = this.#clock.setTimer(S3_STALL_MS, onStall);
      const onProgress = (): void => {
        timer.cancel();
        if (!request.destroyed) timer = this.#clock.setTimer(S3_STALL_MS, onStall);
      };
      request.on("error", (error: NodeJS.ErrnoException) =>
        fail(request.reusedSocket && error.code === "ECONNRESET" ? new IdleConnectionClosed(error.message) : error),
      );
      request.on("close", () => {
        timer.cancel();
        this.#inFlight.delete(fail);
      });
      // Without a listener, Node.js closes the request with neither a response nor an error.
      request.on("upgrade", (_, socket) => {
        socket.destroy();
        fail(new Error("the server switched protocols"));
      });
      request.on("response", (response) => {
        // MinIO closes the connection after a 412 without saying so, and a probe would leave many such connections in the pool.
        if (hold !== undefined && response.statusCode === 412) request.shouldKeepAlive = false;
        const chunks: Buffer[] = [];
        let bytes = 0;
        response.on("error", fail).on("data", (chunk: Buffer) => {
          onProgress();
          chunks.push(chunk);
          bytes += Math.max(chunk.byteLength, S3_CHUNK_BYTES_MIN);
          if (bytes > BACKUP_OBJECT_BYTES_MAX) fail(new Error(`the response exceeds ${BACKUP_OBJECT_BYTES_MAX} bytes`));
        });
        response.on("end", () => {
          resolve({ status: response.statusCode ?? 0, headers: response.headers, body: Buffer.concat(chunks) });
          // The server has responded before it read the body.
          if (!request.writableEnded) request.destroy();
        });
      });
      const writeFrom = (offset: number): void => {
        const end = offset + S3_WRITE_BYTES;
        if (end >= body.byteLength) {
          request.end(body.subarray(offset));
          return;
        }
        request.write(body.subarray(offset, end), (error) => {
          if (error !== undefined && error !== null) return;
          onProgress();
          writeFrom(end);
        });
      };
      if (hold === undefined) return writeFrom(0);
      const finish = async (): Promise<void> => {
        await hold();
        if (!request.destroyed) request.end(body.subarray(-1));
      };
      request.write(body.subarray(0, -1), (error) => {
        if (error === undefined || error === null) void finish();
      });
    });
  }

  /** Refreshes in the background while the credentials are valid, so that a slow provider does not delay uploads. */
  async #getCredentials(): Promise<S3Credentials> {
    const current = this.#credentials;
    const now = this.#clock.wallNow() + this.#offsetMs;
    if (current === undefined || (current.value.expiration?.getTime() ?? Number.POSITIVE_INFINITY) <= now) return this.#refresh();
    // If this fails, the request that finds the credentials expired or rejected reports the error.
    if (now >= current.refreshAt && !this.#isRefreshing) this.#refresh().catch(() => {});
    return current.value;
  }

  async #refresh(): Promise<S3Credentials> {
    this.#isRefreshing = true;
    const value = await raceTimer(this.#clock, S3_STALL_MS, this.#loadCredentials()).finally(() => (this.#isRefreshing = false));
    if (value === undefined) throw new Error(`no credentials after ${S3_STALL_MS} ms`);
    const expiresAt = value.expiration?.getTime() ?? Number.POSITIVE_INFINITY;
    const refreshAt = Math.min(
      this.#clock.wallNow() + this.#offsetMs + S3_CREDENTIALS_REFRESH_MS,
      expiresAt - S3_CREDENTIALS_REFRESH_MS,
    );
    this.#credentials = { value, refreshAt };
    return value;
  }

  #toError(request: S3Request, response: S3Response): EngineError {
    const { status } = response;
    const code = errorField(response, "Code");
    const reason = [`HTTP ${status}`, code, errorField(response, "Message")].filter(Boolean).join(" ").slice(0, 300);
    // 307 lasts until DNS knows a new bucket. 409 is a conflict with a concurrent write, such as an earlier attempt.
    if (status >= 500 || [307, 408, 409, 429].includes(status) || code === "RequestTimeout")
      return this.#unavailable(request, reason);
    const message = this.#describe(request, reason);
    if (isDenial(response)) {
      const access = request.method === "PUT" || request.method === "DELETE" ? "write" : "read";
      const advice = `check the credentials and their permissions${DENIAL_ADVICE[request.method] ?? ""}`;
      const options = /Expired|TokenRefreshRequired|TimeTooSkewed/.test(code ?? "")
        ? { cause: new ExpiredRequestError(code) }
        : {};
      return new EngineError("PERMISSION_DENIED", `${message}; ${advice}`, { access, target: this.url }, options);
    }
    if (status === 404)
      return new EngineError("NOT_FOUND", `${message}; create the bucket first`, { resource: "backup", id: this.url });
    const advice = status < 400 ? "; check the region and the endpoint" : status === 407 ? "; check the proxy's credentials" : "";
    return new EngineError("REJECTED", message + advice, { reason });
  }

  #unavailable(request: S3Request, reason: string): EngineError {
    return new EngineError("UNAVAILABLE", this.#describe(request, reason), { reason: "noEndpoint" });
  }

  #describe({ method, name, query }: S3Request, reason: string): string {
    return `${query === undefined ? method : "LIST"} ${this.url}/${name} failed: ${reason}`;
  }
}

/** Object Lock requires a checksum. MD5 is the one that all servers accept, but FIPS mode forbids it. */
function checksumHeader(body: Uint8Array): Readonly<Record<string, string>> {
  try {
    return { "content-md5": createHash("md5").update(body).digest("base64") };
  } catch {
    return { "x-amz-checksum-sha256": createHash("sha256").update(body).digest("base64") };
  }
}

function isDenial(response: S3Response): boolean {
  const code = errorField(response, "Code") ?? "";
  return [401, 403].includes(response.status) || ["ExpiredToken", "InvalidToken", "TokenRefreshRequired"].includes(code);
}

function errorField({ body }: S3Response, name: string): string | undefined {
  return xmlField(body.subarray(0, 4_096).toString(), name);
}

/** Encodes as the signature does, which is stricter than encodeURIComponent(). */
function encodeComponent(text: string): string {
  return encodeURIComponent(text).replace(/[!'()*]/g, (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`);
}

/** Requires a time zone, without which the result would depend on that of this host. */
function parseTimestamp(text = ""): number | undefined {
  // oxlint-disable-next-line no-restricted-globals -- this reads no clock
  const timeMs = /(?:Z|GMT|[+-]\d\d:\d\d)$/.test(text) ? Date.parse(text) : Number.NaN;
  return timeMs > 0 ? timeMs : undefined;
}

const XML_ENTITIES: Readonly<Record<string, string>> = { amp: "&", lt: "<", gt: ">", quot: '"', apos: "'" };

/** Returns the text of the first element with this name. S3's responses need no more of XML than that. */
function xmlField(xml: string, name: string): string | undefined {
  return new RegExp(`<${name}>([^<]*)</${name}>`)
    .exec(xml)?.[1]
    ?.replace(/&(?:(amp|lt|gt|quot|apos)|#(\d{1,5}|x[0-9a-f]{1,4}));/gi, (text, entity?: string, code?: string) =>
      entity === undefined ? String.fromCharCode(Number(`0${code}`)) : (XML_ENTITIES[entity] ?? text),
    );
}
