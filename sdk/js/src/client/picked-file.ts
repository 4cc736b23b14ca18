/** Files in React Native and mini programs, where a picker returns an address instead of the bytes. */

/**
 * A file that a picker has returned as a URL.
 *
 * React Native's XMLHttpRequest reads the file itself if the body is `{ uri }`, and then needs the header Content-Type.
 * In a browser, `uri` is a blob or data address, which `fetch` reads.
 */
export interface PickedFile {
  /** The file's local URL, which also shows the file until its message is stored. */
  readonly uri: string;
  readonly name: string;
  /** The media type, such as "image/jpeg". */
  readonly type: string;
  /** The file's size in bytes. The server's file store needs it where the client cannot read it. */
  readonly size?: number | undefined;
  /** The width of a picture, in pixels. */
  readonly width?: number | undefined;
  readonly height?: number | undefined;
}
