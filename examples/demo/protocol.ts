/** Requests from the demo's main process to its nodes, and their responses. */

export interface PlainKeyValue {
  readonly key: string;
  readonly value: string;
  readonly revision: number;
  readonly version: number;
}

export type DemoRequest =
  | { readonly kind: "put"; readonly key: string; readonly value: string }
  | { readonly kind: "get"; readonly key: string; readonly minRevision?: number }
  | { readonly kind: "delete"; readonly key: string }
  | { readonly kind: "range"; readonly prefix: string | undefined }
  | { readonly kind: "compareAndSwap"; readonly key: string; readonly expected: string | undefined; readonly value: string }
  | { readonly kind: "watch"; readonly prefix: string }
  | { readonly kind: "members" }
  | { readonly kind: "leader" };

export interface Responses {
  put: { readonly revision: number };
  get: PlainKeyValue | undefined;
  delete: { readonly deleted: number; readonly revision: number };
  range: { readonly kvs: readonly PlainKeyValue[]; readonly revision: number };
  compareAndSwap: boolean;
  watch: { readonly revision: number };
  members: readonly { readonly name: string; readonly address: string; readonly isLeader: boolean }[];
  leader: { readonly isLeader: boolean; readonly term: number };
}

export type NodeMessage =
  | { readonly kind: "open" }
  | { readonly kind: "watchEvent"; readonly text: string }
  | { readonly kind: "result"; readonly id: number; readonly result: unknown }
  | { readonly kind: "error"; readonly id: number; readonly text: string };
