export interface Report {
  topic: string;
  /** The ID of the process that built it. */
  builtBy: number;
}

export const cacheKeyOf = (topic: string) => `reports/${topic}`;
