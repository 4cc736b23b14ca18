/** Right and wrong uses of the elements in JSX. test_nextjs.py compiles this with the types of React 18 and 19. */
import { createRef } from "react";
import type { WukongInboxElement } from "wukong-im-client/elements";
import type {} from "wukong-im-client/jsx";

export const right = [
  <wukong-chat key="a" id="a" class="wide" style={{ height: 400 }} lang="zh" channel="lunch" channel-type={2} />,
  <wukong-inbox ref={createRef<WukongInboxElement>()} channel={null} channel-type="2" features="voice" markdown="bots">
    <button type="button" slot="actions" />
  </wukong-inbox>,
  <wukong-chat ref={(element) => element?.refreshMembers()} channel={undefined} />,
];

export const wrong = [
  // @ts-expect-error: the values are "bots" and "all"
  <wukong-chat markdown="yes" />,
  // @ts-expect-error: the type is a number
  <wukong-inbox channel-type="group" />,
  // @ts-expect-error: there is no such attribute
  <wukong-chat room="bob" />,
  // @ts-expect-error: it is read-only
  <wukong-chat chat={null} />,
  // @ts-expect-error: it is a method
  <wukong-chat refreshMembers={() => {}} />,
  // @ts-expect-error: the element is no input
  <wukong-chat ref={createRef<HTMLInputElement>()} />,
];
