/** The limits and timeouts that several files of this feature share. */

/** Keys per transaction of a revert or an import. etcd allows 128 operations by default, and does not report its limit. */
export const UNDO_TXN_KEYS_MAX = 64;
/** Size of such a transaction, unless a single key is larger. It is well below the default request limit. */
export const UNDO_TXN_BYTES_MAX: number = 256 << 10;
/** Estimated memory per change, besides its key and values. It was measured at 570 bytes with short values. */
export const REVERT_CHANGE_OVERHEAD_BYTES = 700;
