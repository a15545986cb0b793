/**
 * The logical bytes charged per history record and per event, in addition to the key and value
 * (docs/formats.md).
 */
export const RECORD_OVERHEAD_BYTES = 64;

export const EVENT_BYTES = 16;
