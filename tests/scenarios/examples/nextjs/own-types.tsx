/** An app that has declared a tag itself, and doesn't import the package's types for JSX. */
import "wukong-im-client/elements";
import "wukong-im-client/react";

declare module "react" {
  namespace JSX {
    interface IntrinsicElements {
      "wukong-chat": { channel: string; own?: boolean };
    }
  }
}

export const right = <wukong-chat channel="bob" own />;
