/** React 18 would turn these props into attributes without an effect. */
import type { WukongClient } from "wukong-im-client";
import "./tags";

declare const client: WukongClient;

export const wrong = [
  // @ts-expect-error: a property needs a ref
  <wukong-chat client={client} />,
  // @ts-expect-error: a listener needs a ref
  <wukong-chat onchatchange={() => {}} />,
  // @ts-expect-error: the attribute is channel-type
  <wukong-chat channelType={2} />,
  // @ts-expect-error: the attribute is class
  <wukong-chat className="wide" />,
];
