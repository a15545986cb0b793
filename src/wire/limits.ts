/** The limits and timeouts that several files of src/wire share. */

/**
 * Maximum length of a token, including a "Bearer " prefix. With the other headers it fits in the 16
 * KiB of a request head.
 */
export const TOKEN_LENGTH_MAX = 15_360;
/** Maximum nesting depth of a protobuf message, in binary or JSON form. It bounds the recursion of the decoders. */
export const MESSAGE_NESTING_MAX = 100;
/** Maximum number of keys in one read. */
export const READ_KEYS_MAX = 65_536;
/**
 * Maximum number of fields and list elements in a request, at any depth. A field takes two bytes on
 * the wire but hundreds once decoded, so a byte limit bounds neither CPU nor memory.
 */
export const REQUEST_FIELDS_MAX = 512;
/**
 * Maximum number of in-flight requests per connect() stream, not counting watches. Client and
 * member must agree on it.
 */
export const REMOTE_STREAM_CALLS_MAX = 1_024;
/** Maximum time that a member waits on one remote request. A client with a longer timeout retries. */
export const REMOTE_REQUEST_WAIT_MS_MAX = 60_000;
