/**
 * Every etcd server flag, extracted from versions 3.4.45, 3.5.36, 3.6.17 and 3.7.4 by calling
 * VisitAll() on etcdmain's flag set.
 */

/**
 * The type that Go parses. "number" is an integer, "list" is comma-separated, and "ignored" is a
 * flag that etcd accepts but ignores.
 */
export type EtcdFlagKind = "flag" | "text" | "number" | "duration" | "list" | "ignored";

export interface EtcdFlag {
  readonly name: string;
  readonly kind: EtcdFlagKind;
  /** A range such as "3.4-3.7", or one version. */
  readonly versions: string;
  readonly defaultValue: string;
}

/**
 * One flag per line: name, kind, versions, default. A flag whose kind or default has changed has
 * several lines.
 */
const LINES = `
advertise-client-urls list 3.4-3.7 http://localhost:2379
auth-token text 3.4-3.7 simple
auth-token-ttl number 3.4-3.7 300
auto-compaction-mode text 3.4-3.7 periodic
auto-compaction-retention text 3.4-3.7 0
auto-tls flag 3.4-3.7 false
backend-batch-interval duration 3.4-3.7 0s
backend-batch-limit number 3.4-3.7 0
backend-bbolt-freelist-type text 3.5-3.7
bcrypt-cost number 3.4-3.7 10
bootstrap-defrag-threshold-megabytes number 3.6-3.7 0
cert-file text 3.4-3.7
cipher-suites list 3.4-3.7
client-cert-allowed-hostname text 3.4
client-cert-allowed-hostname list 3.5-3.7
client-cert-auth flag 3.4-3.7 false
client-cert-file text 3.5-3.7
client-crl-file text 3.4-3.7
client-key-file text 3.5-3.7
cluster-active-size ignored 3.4-3.7
cluster-remove-delay ignored 3.4-3.7
cluster-sync-interval ignored 3.4-3.7
compact-hash-check-time duration 3.6-3.7 1m0s
compaction-batch-limit number 3.6-3.7 0
compaction-sleep-interval duration 3.6-3.7 0s
config ignored 3.4-3.7
config-file text 3.4-3.7
corrupt-check-time duration 3.6-3.7 0s
cors list 3.4-3.7 *
data-dir text 3.4-3.7
debug flag 3.4 false
discovery text 3.4-3.6
discovery-cacert text 3.6-3.7
discovery-cert text 3.6-3.7
discovery-dial-timeout duration 3.6-3.7 2s
discovery-endpoints list 3.6-3.7
discovery-fallback text 3.4-3.5 proxy
discovery-fallback text 3.6-3.7 exit
discovery-insecure-skip-tls-verify flag 3.6-3.7 false
discovery-insecure-transport flag 3.6-3.7 true
discovery-keepalive-time duration 3.6-3.7 2s
discovery-keepalive-timeout duration 3.6-3.7 6s
discovery-key text 3.6-3.7
discovery-password text 3.6-3.7
discovery-proxy text 3.4-3.6
discovery-request-timeout duration 3.6-3.7 5s
discovery-srv text 3.4-3.7
discovery-srv-name text 3.4-3.7
discovery-token text 3.6-3.7
discovery-user text 3.6-3.7
distributed-tracing-address text 3.6-3.7 localhost:4317
distributed-tracing-instance-id text 3.6-3.7
distributed-tracing-sampling-rate number 3.6-3.7 0
distributed-tracing-service-name text 3.6-3.7 etcd
downgrade-check-time duration 3.6-3.7 5s
election-timeout number 3.4-3.7 1000
enable-distributed-tracing flag 3.6-3.7 false
enable-grpc-gateway flag 3.4-3.7 true
enable-log-rotation flag 3.5-3.7 false
enable-pprof flag 3.4-3.7 false
enable-v2 flag 3.4-3.5 false
experimental-backend-bbolt-freelist-type text 3.4
experimental-bootstrap-defrag-threshold-megabytes number 3.5-3.6 0
experimental-compact-hash-check-enabled flag 3.5-3.6 false
experimental-compact-hash-check-time duration 3.5-3.6 1m0s
experimental-compaction-batch-limit number 3.4-3.6 0
experimental-compaction-sleep-interval duration 3.5-3.6 0s
experimental-corrupt-check-time duration 3.4-3.6 0s
experimental-distributed-tracing-address text 3.5-3.6 localhost:4317
experimental-distributed-tracing-instance-id text 3.5-3.6
experimental-distributed-tracing-sampling-rate number 3.5-3.6 0
experimental-distributed-tracing-service-name text 3.5-3.6 etcd
experimental-downgrade-check-time duration 3.5-3.6 5s
experimental-enable-distributed-tracing flag 3.5-3.6 false
experimental-enable-lease-checkpoint flag 3.4-3.6 false
experimental-enable-lease-checkpoint-persist flag 3.4-3.6 false
experimental-enable-v2v3 text 3.4-3.5
experimental-initial-corrupt-check flag 3.4-3.6 false
experimental-memory-mlock flag 3.5-3.6 false
experimental-peer-skip-client-san-verification flag 3.4-3.6 false
experimental-snapshot-catchup-entries number 3.5-3.6 5000
experimental-stop-grpc-service-on-defrag flag 3.5-3.6 false
experimental-txn-mode-write-with-shared-buffer flag 3.5-3.6 true
experimental-warning-apply-duration duration 3.4-3.5 100ms
experimental-warning-apply-duration duration 3.6 0s
experimental-warning-unary-request-duration duration 3.6 0s
experimental-watch-progress-notify-interval duration 3.4-3.6 0s
feature-gates text 3.6-3.7
force ignored 3.4-3.7
force-new-cluster flag 3.4-3.7 false
grpc-keepalive-interval duration 3.4-3.7 2h0m0s
grpc-keepalive-min-time duration 3.4-3.7 5s
grpc-keepalive-timeout duration 3.4-3.7 20s
heartbeat-interval number 3.4-3.7 100
host-whitelist list 3.4-3.7 *
initial-advertise-peer-urls list 3.4-3.7 http://localhost:2380
initial-cluster text 3.4-3.7 default=http://localhost:2380
initial-cluster-state text 3.4-3.7 new
initial-cluster-token text 3.4-3.7 etcd-cluster
initial-election-tick-advance flag 3.4-3.7 true
key-file text 3.4-3.7
listen-client-http-urls list 3.4-3.7
listen-client-urls list 3.4-3.7 http://localhost:2379
listen-metrics-urls list 3.4-3.7
listen-peer-urls list 3.4-3.7 http://localhost:2380
log-format text 3.6-3.7 json
log-level text 3.4-3.7 info
log-output list 3.4 default
log-outputs list 3.4-3.7 default
log-package-levels text 3.4
log-rotation-config-json text 3.5-3.7 {"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}
logger text 3.4 capnslog
logger text 3.5-3.7 zap
max-concurrent-streams number 3.4-3.7 4294967295
max-learners number 3.6-3.7 1
max-request-bytes number 3.4-3.7 1572864
max-result-buffer ignored 3.4-3.7
max-retry-attempts ignored 3.4-3.7
max-snapshots number 3.4-3.7 5
max-txn-ops number 3.4-3.7 128
max-wals number 3.4-3.7 5
memory-mlock flag 3.6-3.7 false
metrics text 3.4-3.7 basic
name text 3.4-3.7 default
next-cluster-version-compatible flag 3.4 false
peer-auto-tls flag 3.4-3.7 false
peer-cert-allowed-cn text 3.4
peer-cert-allowed-cn list 3.5-3.7
peer-cert-allowed-hostname text 3.4
peer-cert-allowed-hostname list 3.5-3.7
peer-cert-file text 3.4-3.7
peer-client-cert-auth flag 3.4-3.7 false
peer-client-cert-file text 3.5-3.7
peer-client-key-file text 3.5-3.7
peer-crl-file text 3.4-3.7
peer-election-timeout ignored 3.4-3.7
peer-heartbeat-interval ignored 3.4-3.7
peer-key-file text 3.4-3.7
peer-skip-client-san-verification flag 3.6-3.7 false
peer-trusted-ca-file text 3.4-3.7
pre-vote flag 3.4 false
pre-vote flag 3.5-3.7 true
proxy text 3.4-3.5 off
proxy-dial-timeout number 3.4-3.5 1000
proxy-failure-wait number 3.4-3.5 5000
proxy-read-timeout number 3.4-3.5 0
proxy-refresh-interval number 3.4-3.5 30000
proxy-write-timeout number 3.4-3.5 5000
quota-backend-bytes number 3.4-3.7 0
raft-read-timeout duration 3.5-3.7 5s
raft-write-timeout duration 3.5-3.7 5s
retry-interval ignored 3.4-3.7
self-signed-cert-validity number 3.5-3.7 1
snapshot ignored 3.4-3.7
snapshot-catchup-entries number 3.6-3.7 5000
snapshot-count number 3.4-3.5 100000
snapshot-count number 3.6-3.7 10000
socket-reuse-address flag 3.5-3.7 false
socket-reuse-port flag 3.5-3.7 false
strict-reconfig-check flag 3.4-3.7 true
test.coverprofile ignored 3.4-3.7
test.outputdir ignored 3.4-3.7
tls-max-version text 3.4-3.7
tls-min-version text 3.4-3.7 TLS1.2
trusted-ca-file text 3.4-3.7
unsafe-no-fsync flag 3.4-3.7 false
v ignored 3.4-3.7
v2-deprecation text 3.5-3.7
version flag 3.4-3.7 false
vv ignored 3.4-3.7
wal-dir text 3.4-3.7
warning-apply-duration duration 3.6-3.7 100ms
warning-unary-request-duration duration 3.6 0s
warning-unary-request-duration duration 3.7 300ms
watch-progress-notify-interval duration 3.6-3.7 0s
`;

export const ETCD_FLAGS: readonly EtcdFlag[] = LINES.trim()
  .split("\n")
  .map((line) => {
    const [name = "", kind = "", versions = "", ...defaultValue] = line.split(" ");
    return { name, kind: kind as EtcdFlagKind, versions, defaultValue: defaultValue.join(" ") };
  });
