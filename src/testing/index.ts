/**
 * `d-engine/testing`, for application tests: a single-threaded cluster with virtual time and fault
 * injection, and the conformance suites for record stores and object stores.
 */
export { createTestCluster } from "./test-cluster.ts";
export { objectStoreSuite } from "./object-store-suite.ts";
export { recordStoreSuite } from "./record-store-suite.ts";
export type { SuiteCase } from "../storage/log-store-suite.ts";
export type { RecordStoreCapabilities } from "./record-store-suite.ts";
export type { LinkFault, TestCluster, TestClusterOptions, TestMessage, TestNodeState } from "./test-cluster.ts";
