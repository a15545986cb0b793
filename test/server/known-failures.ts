/** The tests of other projects that fail against d-engine, and why. docs/reference/etcd-calls.md lists them. */

interface KnownFailure {
  readonly tests: readonly string[];
  readonly reason: string;
}

/** In etcd's `tests/e2e` and `tests/common`. In a name, `*` is a wildcard. */
export const ETCD_SUITE_FAILURES: readonly KnownFailure[] = [
  {
    tests: [
      "TestEtcdCorruptHash",
      "TestPeriodicCheckDetectsCorruption",
      "TestCompactHashCheckDetectCorruption",
      "TestCompactHashCheckDetectCorruptionWithFeatureGate",
      "TestHTTPLivezReadyzHandler/corrupt",
      "TestBreakConsistentIndexNewerThanSnapshot",
      "TestForceNewCluster_MemberCount",
      "TestForceNewCluster_BackendConsistentIndexAheadOfWAL",
    ],
    reason: "They open etcd's bbolt file in the data directory.",
  },
  {
    tests: ["TestCtlV3DefragOffline", "TestEtctlutlMigrate"],
    reason: "They run `etcdutl` on the data directory. It reads this server's snapshots, but not its directory.",
  },
  {
    tests: ["TestRestoreCompactionRevBump"],
    reason:
      "It expects `etcdutl` to derive the same member ID as the server. Here IDs are random. It also expects history to start at the bumped revision (docs/etcd.md#history-and-watches).",
  },
  {
    tests: ["TestCtlV3SnapshotVersion"],
    reason:
      "It expects the storage version 3.7.0 in a snapshot. Snapshots have none, so that every version of etcd starts from them.",
  },
  {
    tests: ["Test*UsingV3Discovery_*"],
    reason: "There is no client for the discovery service. Use `--initial-cluster` or `--discovery-srv`.",
  },
  {
    tests: ["TestGateway", "TestGrpcProxyAutoSync", "TestGrpcProxyTLSVersions"],
    reason: "They start `etcd gateway` or `etcd grpc-proxy`, which are separate programs in etcd's binary.",
  },
  {
    tests: ["TestClusterVersion", "TestCurlV3MaintenanceStatus", "TestCurlV3CipherSuitesValid"],
    reason: "They expect the server version to match the test suite version. This server reports 3.6.0.",
  },
  {
    tests: ["TestNoMetricsMissing", "TestV3MetricsSecure", "TestV3MetricsInsecure"],
    reason: "They expect metrics that are absent (docs/reference/metrics.md#etcds-other-metrics), such as `etcd_mvcc_put_total`.",
  },
  {
    tests: ["TestConnectionMultiplexing"],
    reason:
      "It reads `/debug/vars`, which describes the Go runtime. Its other requests succeed, including with HTTP and HTTPS on the same port.",
  },
  {
    tests: [
      "TestCompactHashCheckDetectCorruptionInterrupt*",
      "TestBootstrapDefragFlag",
      "TestSnapshotCatchupEntriesFlag",
      "TestEtcdDeprecatedFlags",
      "TestV2DeprecationEnforceDefaultValue",
      "TestV2DeprecationNotYet",
      "TestWarningApplyDuration",
    ],
    reason: "They wait for log lines about flags that have no effect here (docs/reference/cli.md#etcds-settings).",
  },
  {
    tests: ["TestEtcdListenMetricsURLsWithMissingClientTLSInfo"],
    reason: "The command line is rejected as in etcd, but with a different message.",
  },
  {
    tests: ["TestEtcdPeerCNAuth", "TestEtcdPeerMultiCNAuth", "TestEtcdPeerNameAuth"],
    reason: "They expect two of three initial members to bootstrap a cluster, and wait for Go's TLS error messages.",
  },
  {
    tests: ["TestAuthority"],
    reason: "It reads the Go HTTP/2 server's debug log.",
  },
  {
    tests: ["TestCtlV3GetFormat"],
    reason: "It expects the cluster ID that etcd derives from its flags. Here IDs are random.",
  },
  {
    tests: ["TestCtlV3AuthCertCN", "TestCtlV3AuthCertCNAndUsername", "TestUserAdd_Simple/*/no_password_without_noPassword_set"],
    reason:
      "They add a user with an empty password and without `no_password`, which is rejected (docs/etcd.md#authentication-and-authorization).",
  },
  {
    tests: ["TestAlarm", "TestAuthAlarm"],
    reason:
      "They expect NOSPACE to persist until `alarm disarm` clears it. Here the alarm is active only while space is exhausted.",
  },
  {
    tests: [
      "TestMemberAdd/*/StrictReconfigCheck/NoWaitForQuorum",
      "TestMemberRemove/StrictReconfigCheck/NoWaitForQuorum",
      "TestCtlV3MemberAddAsLearnerWithOneMemberDown",
    ],
    reason:
      "They expect a membership change to be rejected while a member is down or has just connected. Here it is rejected only if it would cause quorum loss.",
  },
  {
    tests: ["TestEtcdExampleConfig", "TestEtcdPeerLocalAddr"],
    reason:
      "The first passes once it has etcd's sample configuration, which the Go module lacks. The second needs internet access.",
  },
  {
    tests: ["TestCtlV3ConsistentMemberList"],
    reason: "It fails if `etcdctl` does not connect within 100 ms of a start. On a busy machine it passed two of four runs.",
  },
  {
    tests: [
      "TestWatchDelayFor*",
      "TestEtcdHealthyWithTinySnapshotCatchupEntries",
      "TestCtlV3AuthCertCNWithWithConcurrentOperation",
    ],
    reason:
      "They need a watch delay of at most 150 ms under load, or hundreds of `etcdctl` runs in seconds. On two idle cores, only the plaintext variants of `TestWatchDelayForEvent` fail. On a busy machine, most do.",
  },
];

export const CLIENT_SUITE_FAILURES: readonly (KnownFailure & { readonly libraries: readonly string[] })[] = [
  {
    libraries: ["aetcd", "etcd3"],
    tests: ["test_create_alarm_all_members", "test_create_alarm_specific_member", "test_list_alarms", "test_disarm_alarm"],
    reason:
      "They raise NOSPACE by hand, which returns UNIMPLEMENTED. Here an alarm reflects the actual state (docs/etcd.md#storage-and-maintenance).",
  },
];
