/** Files in React Native and mini programs, where a picker returns an address instead of the bytes. */

/**
 * React Native's XMLHttpRequest reads the file itself if the body is `{ uri }`, and then needs the header Content-Type.
 * In a browser, `uri` is a blob or data address, which `fetch` reads.
 */
export interface PickedFile {
  /** Also shows the file until its message is stored. */
  readonly uri: string;
  readonly name: string;
  /** The media type, such as "image/jpeg". */
  readonly type: string;
  /** In bytes. The server's store needs it where the client cannot read it. */
  readonly size?: number | undefined;
  /** Of a picture, in pixels. */
  readonly width?: number | undefined;
  readonly height?: number | undefined;
}
