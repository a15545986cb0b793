/**
 * Decides when a replica probes its store. The data directory remembers the last store that passed, so that a restart waits for
 * no probe.
 */
import { EngineError } from "../../errors.ts";
import { FileError, type FileSystem } from "../../host/files/file-system.ts";
import { decodeText, encodeText } from "../../host/text.ts";
import { IDENTITY_BYTES_MAX } from "../../storage/limits.ts";
import { loadSmallFile, saveSmallFile, type SmallFile } from "../../storage/small-file.ts";
import type { Generation } from "./ledger.ts";
import { StoreProbe, type StoreProbeOptions } from "./store-probe.ts";
import { assert } from "../../core/assert.ts";
import { DISCOVERY_PROBE_INTERVAL_MS, DISCOVERY_PROBE_RETRY_MS } from "../limits.ts";

export interface StoreVerifierOptions extends StoreProbeOptions {
  readonly disk: { readonly path: string; readonly fileSystem: FileSystem };
}

/** The magic number is "dsto". */
const STORE_FILE: SmallFile = { name: "verified-store", magic: 0x6473746f, description: "a store", maxBytes: IDENTITY_BYTES_MAX };

/** Once the store has failed a probe, identify() throws UNSUPPORTED, and the other methods reject with it. */
export class StoreVerifier {
  readonly #options: StoreVerifierOptions;
  /** The fingerprint of the store that the directory remembers. */
  #remembered: string | undefined;
  /** The fingerprint of the store that was identified last, to which `#probe` applies. */
  #fingerprint = "";
  #probe: StoreProbe;
  /** A claim changes the fingerprint, but not the store. */
  #isClaiming = false;
  #flaw: EngineError | undefined;
  #probeAt = Number.NEGATIVE_INFINITY;

  constructor(options: StoreVerifierOptions) {
    this.#options = options;
    this.#probe = new StoreProbe(options);
    const { fileSystem, path } = options.disk;
    ignoreDiskErrors(() => {
      const bytes = loadSmallFile(fileSystem, path, STORE_FILE);
      this.#remembered = bytes && decodeText(bytes);
    });
  }

  /** Identifies the store by its newest generation. The probe of an unknown one runs beside the caller's next requests. */
  identify(newest: Generation | undefined): void {
    if (this.#flaw !== undefined) throw this.#flaw;
    const { url, endpoint } = this.#options.bucket;
    const fingerprint = JSON.stringify({ url, endpoint, nonce: newest?.nonce, storedAtMs: newest?.storedAtMs });
    if (fingerprint !== this.#fingerprint && !this.#isClaiming) this.#probe = new StoreProbe(this.#options);
    this.#fingerprint = fingerprint;
    this.#isClaiming = false;
    if (fingerprint !== this.#remembered) this.#runProbe().catch(() => {}); // Whoever depends on the store gets the error.
  }

  /** Resolves once a node may run with the store that was identified last. Rejects as the bucket does. */
  async verify(): Promise<void> {
    const fingerprint = this.#fingerprint;
    assert(fingerprint !== "", "a store is identified before it is verified");
    if (fingerprint === this.#remembered) return;
    await this.#runProbe();
    this.#remembered = fingerprint;
    const { fileSystem, path } = this.#options.disk;
    ignoreDiskErrors(() => saveSmallFile(fileSystem, path, STORE_FILE, encodeText(fingerprint)));
  }

  /** A second cluster cannot be undone, so a claim never relies on an earlier process's probe. Rejects as the bucket does. */
  async verifyForClaim(): Promise<void> {
    await this.#runProbe();
    this.#isClaiming = true;
  }

  /** Probes for a running replica, or returns the delay until that is due. Rejects only if the store is flawed. */
  poll(): number | Promise<void> {
    if (this.#flaw !== undefined) return Promise.reject(this.#flaw);
    const now = this.#options.clock.now();
    if (now < this.#probeAt) return this.#probeAt - now;
    this.#probeAt = now + DISCOVERY_PROBE_RETRY_MS;
    this.#probe = new StoreProbe(this.#options);
    // The replica's other requests report an outage.
    return this.#runProbe().catch(() => (this.#flaw === undefined ? undefined : Promise.reject(this.#flaw)));
  }

  async #runProbe(): Promise<void> {
    const { bucket, clock, disk } = this.#options;
    const flaw = await this.#probe.run();
    this.#probeAt = clock.now() + DISCOVERY_PROBE_INTERVAL_MS;
    if (flaw !== undefined && this.#flaw === undefined) {
      const server = bucket.endpoint === undefined ? bucket.url : `${bucket.url} at ${new URL(bucket.endpoint).host}`;
      const message =
        `${server} ${flaw} (If-None-Match), so two replicas could each act as the cluster; ` +
        `move its objects to a server whose conditional writes are atomic`;
      this.#flaw = new EngineError("UNSUPPORTED", message, { feature: "conditional writes", server: bucket.url });
      this.#remembered = undefined;
      ignoreDiskErrors(() => {
        disk.fileSystem.remove(`${disk.path}/${STORE_FILE.name}`);
        disk.fileSystem.syncDirectory(disk.path);
      });
    }
    if (this.#flaw !== undefined) throw this.#flaw;
  }
}

/** The file only saves a probe, so neither a full disk nor damage to it may fail a start. */
function ignoreDiskErrors(run: () => void): void {
  try {
    run();
  } catch (error) {
    if (!FileError.is(error) && !EngineError.is(error)) throw error;
  }
}
