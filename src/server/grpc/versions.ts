/** The etcd API version that the services implement. Some clients select their requests based on it. */

/** The version reported by Status and /version. */
export const ETCD_VERSION = "3.6.0";
/** As in etcd, the cluster version omits the patch number. */
export const ETCD_CLUSTER_VERSION = "3.6";
