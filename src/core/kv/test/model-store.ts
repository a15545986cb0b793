/** What the reference model (model.ts) stores, and what its transactions use of it. */

export interface ModelKv {
  readonly key: string;
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: string | undefined;
}

export interface ModelLease {
  readonly id: string;
  readonly ttlMs: number;
  readonly dueMs: number;
  /** Whether the lease ends with its last key. */
  readonly isImplicit: boolean;
}

export interface ModelChange {
  readonly key: string;
  readonly put: { readonly value: string; readonly lease: string | undefined } | undefined;
  readonly cause: string | undefined;
}

export interface ModelStore {
  readonly revision: number;
  readonly compactRevision: number;
  readonly clockMs: number;
  readonly state: Map<string, ModelKv>;
  readonly leases: ModelLease[];
  lease(id: string): ModelLease | undefined;
  sorted(revision?: number): ModelKv[];
  change(changes: readonly ModelChange[]): void;
}
