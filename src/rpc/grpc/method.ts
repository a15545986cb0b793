/**
 * A service method: its path, which sides stream, and four functions that convert between messages
 * and bytes. The encoding is up to the caller, since this layer is schema-agnostic.
 */

/** Which sides send more than one message. */
export type MethodKind = "unary" | "serverStream" | "bidi";

/**
 * A method descriptor.
 *
 * Decoders receive a view that may alias the socket's buffer, and should copy whatever they retain
 * to avoid pinning up to 64 KiB. They throw on malformed input. The bytes that an encoder returns
 * must not be modified afterwards.
 */
export interface Method<Request, Response, Kind extends MethodKind = MethodKind> {
  /** The path, such as "/package.Service/Method". */
  readonly path: string;
  readonly kind: Kind;
  readonly encodeRequest: (message: Request) => Uint8Array;
  readonly decodeRequest: (bytes: Uint8Array) => Request;
  readonly encodeResponse: (message: Response) => Uint8Array;
  readonly decodeResponse: (bytes: Uint8Array) => Response;
  /** Called with the length of each message that the handler encoded itself (`sendParts`). */
  readonly onEncoded?: (bytes: number) => void;
  /** Called with a unary response that was dropped before any socket saw it, for example because the send queue was full. */
  onDropped?(response: Response): void;
}
