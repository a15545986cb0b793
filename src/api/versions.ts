/** The version of etcd's API that the services match. Some clients choose their requests by it. */

/** The version in the answers to Status and /version. */
export const ETCD_VERSION = "3.6.0";
/** The version of the cluster lacks the last part, as it does in etcd. */
export const ETCD_CLUSTER_VERSION = "3.6";
