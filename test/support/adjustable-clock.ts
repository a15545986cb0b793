/** Lets a process change its monotonic clock. Import this before d-engine, which keeps the function that it finds. */
const { hrtime } = process;

export const monotonicClock: { read: () => [number, number] } = { read: () => hrtime() };
process.hrtime = Object.assign(() => monotonicClock.read(), { bigint: hrtime.bigint });
