/**
 * The bounds and waiting times of a transport. Those that a caller does not set have the values of
 * TRANSPORT_LIMITS.
 */
export interface TransportLimits {
  /** The longest body of a frame. A longer one is not sent. A link that receives one is closed. */
  readonly frameBytesMax: number;
  /**
   * The bounds on the bytes that wait for one peer on each lane. They include bytes that the
   * operating system has not taken yet.
   */
  readonly urgentBytesMax: number;
  readonly bulkBytesMax: number;
  readonly snapshotBytesMax: number;
  /**
   * The bound on bytes that were given to a socket and that the operating system has not taken
   * yet. Urgent frames cannot overtake these bytes.
   */
  readonly socketBytesMax: number;
  /** The longest frame that is accepted during the handshake. */
  readonly handshakeFrameBytesMax: number;
  /** The time from the beginning of a connection to the end of its handshake. */
  readonly handshakeTimeoutMs: number;
  /**
   * How many accepted connections may be in their handshake. If there is one more, the oldest
   * from the busiest source is closed.
   */
  readonly strangersMax: number;
  /** How many accepted connections may have finished their handshake. */
  readonly acceptedMax: number;
  /**
   * The waiting time after the first failed dial. It doubles with each further failure, up to the
   * maximum. Half of it is random.
   */
  readonly backoffMinMs: number;
  readonly backoffMaxMs: number;
  /** The waiting time after a refusal by either side. */
  readonly backoffRefusedMs: number;
  /** The interval at which links are checked. Each time, the dialling side sends a ping. */
  readonly beatMs: number;
  /**
   * After how many beats a link is closed, if no byte came from the other side, or if bytes wait
   * and the operating system takes none.
   */
  readonly beatsSilentMax: number;
  /**
   * After how many such beats a link is closed that carries a snapshot. The snapshot fills every
   * buffer on the way, so answers take longer.
   */
  readonly beatsSilentSnapshotMax: number;
  /** After how many beats without use a connection for snapshots is closed. */
  readonly beatsIdleMax: number;
}

/** The default limits. */
export const TRANSPORT_LIMITS: TransportLimits = {
  frameBytesMax: 32 << 20,
  urgentBytesMax: 1 << 20,
  bulkBytesMax: 16 << 20,
  snapshotBytesMax: 4 << 20,
  socketBytesMax: 256 << 10,
  handshakeFrameBytesMax: 64 << 10,
  handshakeTimeoutMs: 5000,
  strangersMax: 64,
  acceptedMax: 256,
  backoffMinMs: 50,
  backoffMaxMs: 2000,
  backoffRefusedMs: 5000,
  beatMs: 2000,
  beatsSilentMax: 5,
  beatsSilentSnapshotMax: 15,
  beatsIdleMax: 30,
};
