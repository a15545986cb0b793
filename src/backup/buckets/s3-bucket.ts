/**
 * A bucket on a server with S3's API. It uses only what every provider supports: single PUTs with a
 * Content-Length and a signed payload hash, and no chunked encoding or checksum headers. Requests go through
 * node:http, because fetch() does not report the progress of an upload.
 */
import { createHash } from "node:crypto";
import http from "node:http";
import https from "node:https";
import { AwsV4Signer } from "aws4fetch";
import { EngineError, messageOf } from "../../errors.ts";
import { type Clock, raceTimer } from "../../host/clock.ts";
import { BACKUP_OBJECT_BYTES_MAX, S3_CREDENTIALS_REFRESH_MS, S3_STALL_MS, S3_WRITE_BYTES } from "../limits.ts";
import type { S3Credentials } from "../options.ts";
import { checkListingSize, type Bucket, type ListedObject } from "./bucket.ts";

/** An S3 URL, with the defaults from the environment applied. */
export interface S3Address {
  readonly url: string;
  /** The bucket's HTTP URL, which ends with a slash. */
  readonly root: string;
  /** Empty, or ends with a slash. */
  readonly prefix: string;
  readonly region: string;
}

interface S3Request {
  readonly method: "GET" | "HEAD" | "PUT" | "DELETE";
  /** The object, or the prefix of a listing. */
  readonly name: string;
  /** Present for a listing. */
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
}

interface S3Response {
  readonly status: number;
  readonly body: Buffer;
}

const NO_BODY = new Uint8Array(0);

export class S3Bucket implements Bucket {
  readonly url: string;
  readonly #address: S3Address;
  readonly #clock: Clock;
  readonly #loadCredentials: () => Promise<S3Credentials>;
  readonly #transport: typeof http | typeof https;
  readonly #agent: http.Agent;
  #credentials: { readonly value: S3Credentials; readonly refreshAt: number } | undefined;
  #isRefreshing = false;
  #supportsConditions = true;
  #isClosed = false;

  constructor(address: S3Address, loadCredentials: () => Promise<S3Credentials>, clock: Clock) {
    this.url = address.url;
    this.#address = address;
    this.#clock = clock;
    this.#loadCredentials = loadCredentials;
    this.#transport = address.root.startsWith("https:") ? https : http;
    this.#agent = new this.#transport.Agent({ keepAlive: true });
  }

  async create(name: string, body: Uint8Array): Promise<boolean> {
    const isConditional = this.#supportsConditions;
    const request: S3Request = { method: "PUT", name, body, headers: isConditional ? { "if-none-match": "*" } : {} };
    const { status } = await this.#send(request, isConditional ? [412, 501] : []);
    if (status !== 501) return status !== 412;
    this.#supportsConditions = false;
    return this.create(name, body);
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
    const tokens = new Set<string>();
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
        if (key.startsWith(prefix + name)) visit({ name: key.slice(prefix.length), bytes, storedAtMs });
      }
      checkListingSize(this.url, tokens.size);
      if (xmlField(xml, "IsTruncated") !== "true") return;
      token = xmlField(xml, "NextContinuationToken");
      if (token === undefined || tokens.has(token)) throw this.#unavailable(request, "the listing cannot be continued");
      tokens.add(token);
    }
  }

  async delete(name: string): Promise<void> {
    await this.#send({ method: "DELETE", name }, [404]);
  }

  close(): void {
    this.#isClosed = true;
    this.#agent.destroy();
  }

  /** Rejects unless the status is a success or one of `expected`. */
  async #send(request: S3Request, expected: readonly number[]): Promise<S3Response> {
    const { method, name, query, body = NO_BODY } = request;
    const { root, prefix, region } = this.#address;
    const parameters = Object.entries(query ?? {}).map(([key, value]) => `${key}=${encodeComponent(value)}`);
    const path = query === undefined ? (prefix + name).split("/").map(encodeComponent).join("/") : `?${parameters.join("&")}`;
    let response: S3Response;
    try {
      const { accessKeyId, secretAccessKey, sessionToken } = await this.#getCredentials();
      const { url, headers } = await new AwsV4Signer({
        method,
        url: root + path,
        headers: { ...request.headers, "x-amz-content-sha256": createHash("sha256").update(body).digest("hex") },
        service: "s3",
        region,
        accessKeyId,
        secretAccessKey,
        ...(sessionToken === undefined ? {} : { sessionToken }),
      }).sign();
      const length = method === "PUT" ? { "content-length": body.byteLength } : {};
      response = await this.#exchange(url, { method, headers: { ...Object.fromEntries(headers), ...length } }, body);
    } catch (cause) {
      if (EngineError.is(cause)) throw cause;
      throw this.#unavailable(request, messageOf(cause) || String((cause as NodeJS.ErrnoException).code));
    }
    const { status } = response;
    if ((status >= 200 && status < 300) || expected.includes(status)) return response;
    throw this.#toError(request, response);
  }

  /** Resolves only when the whole response has arrived. */
  #exchange(url: URL, options: http.RequestOptions, body: Uint8Array): Promise<S3Response> {
    if (this.#isClosed) return Promise.reject(new Error("the client is closed"));
    return new Promise((resolve, reject) => {
      const request = this.#transport.request(url, { ...options, agent: this.#agent });
      const fail = (error: Error): void => {
        reject(error);
        request.destroy();
      };
      const onStall = (): void => fail(new Error(`no progress for ${S3_STALL_MS} ms`));
      let timer = this.#clock.setTimer(S3_STALL_MS, onStall);
      const onProgress = (): void => {
        timer.cancel();
        if (!request.destroyed) timer = this.#clock.setTimer(S3_STALL_MS, onStall);
      };
      request.on("error", fail).on("close", () => timer.cancel());
      request.on("response", (response) => {
        const chunks: Buffer[] = [];
        let bytes = 0;
        response.on("error", fail).on("data", (chunk: Buffer) => {
          onProgress();
          chunks.push(chunk);
          bytes += chunk.byteLength;
          if (bytes > BACKUP_OBJECT_BYTES_MAX) fail(new Error(`the response exceeds ${BACKUP_OBJECT_BYTES_MAX} bytes`));
        });
        response.on("end", () => {
          resolve({ status: response.statusCode ?? 0, body: Buffer.concat(chunks) });
          // The server has responded before it read the body.
          if (!request.writableEnded) request.destroy();
        });
      });
      const writeFrom = (offset: number): void => {
        const end = offset + S3_WRITE_BYTES;
        if (end >= body.byteLength) return void request.end(body.subarray(offset));
        request.write(body.subarray(offset, end), (error) => {
          if (error !== undefined && error !== null) return;
          onProgress();
          writeFrom(end);
        });
      };
      writeFrom(0);
    });
  }

  /** Refreshes in the background while the credentials are valid, so that a slow provider does not delay uploads. */
  async #getCredentials(): Promise<S3Credentials> {
    const current = this.#credentials;
    const now = this.#clock.wallNow();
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
    const refreshAt = Math.min(this.#clock.wallNow() + S3_CREDENTIALS_REFRESH_MS, expiresAt - S3_CREDENTIALS_REFRESH_MS);
    this.#credentials = { value, refreshAt };
    return value;
  }

  #toError(request: S3Request, { status, body }: S3Response): EngineError {
    const xml = body.subarray(0, 4_096).toString();
    const code = xmlField(xml, "Code");
    const reason = [`HTTP ${status}`, code, xmlField(xml, "Message")].filter(Boolean).join(" ").slice(0, 300);
    // 409 is a conflict with a concurrent write, such as an earlier attempt.
    if (status >= 500 || status === 408 || status === 409 || status === 429 || code === "RequestTimeout")
      return this.#unavailable(request, reason);
    const message = this.#describe(request, reason);
    if (status === 401 || status === 403 || code === "ExpiredToken") {
      this.#credentials = undefined;
      const access = request.method === "PUT" || request.method === "DELETE" ? "write" : "read";
      return new EngineError("PERMISSION_DENIED", `${message}; check the credentials and their permissions`, {
        access,
        target: this.url,
      });
    }
    if (status === 404)
      return new EngineError("NOT_FOUND", `${message}; create the bucket first`, { resource: "backup", id: this.url });
    return new EngineError("REJECTED", status < 400 ? `${message}; check the region and the endpoint` : message, { reason });
  }

  #unavailable(request: S3Request, reason: string): EngineError {
    return new EngineError("UNAVAILABLE", this.#describe(request, reason), { reason: "noEndpoint" });
  }

  #describe({ method, name, query }: S3Request, reason: string): string {
    return `${query === undefined ? method : "LIST"} ${this.url}/${name} failed: ${reason}`;
  }
}

/** Encodes as the signature does, which is stricter than encodeURIComponent(). */
function encodeComponent(text: string): string {
  return encodeURIComponent(text).replace(/[!'()*]/g, (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`);
}

/** Requires a time zone, without which the result would depend on that of this host. */
function parseTimestamp(text = ""): number | undefined {
  // oxlint-disable-next-line no-restricted-globals -- this reads no clock
  const timeMs = /(?:Z|[+-]\d\d:\d\d)$/.test(text) ? Date.parse(text) : Number.NaN;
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
