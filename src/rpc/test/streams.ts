/** Alternatives to a loop for reading a response stream. */
import assert from "node:assert/strict";

/** Calls `onMessage` for each response, then `onEnd` with the error, if any. */
export function listenTo<Response>(
  call: AsyncIterable<Response>,
  { onMessage, onEnd }: { readonly onMessage: (response: Response) => void; readonly onEnd?: (error: unknown) => void },
): void {
  const read = async (): Promise<void> => {
    for await (const response of call) onMessage(response);
  };
  read().then(
    () => onEnd?.(undefined),
    (error: unknown) => onEnd?.(error),
  );
}

/** Returns the response of a stream that has exactly one. */
export async function onlyResponse<Response>(call: AsyncIterable<Response>): Promise<Response> {
  const responses: Response[] = [];
  for await (const response of call) responses.push(response);
  assert.equal(responses.length, 1);
  return responses[0]!;
}
