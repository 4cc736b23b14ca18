/**
 * The types of <wukong-chat> and <wukong-inbox> in React's JSX. They are an entry point of their own, because they need
 * React's types, and would conflict with an app's own declarations of these tags.
 */
import type * as React from "react";
import type { ATTRIBUTES, PROPERTIES } from "./elements/chat-element.js";
import type { ElementEvents } from "./elements/options.js";
import type { WukongChatElement, WukongInboxElement } from "./elements.js";

type ToProperty<Name> = Name extends `${infer First}-${infer Rest}` ? `${First}${Capitalize<Rest>}` : Name;
type OrText<Value> = Value extends number ? Value | `${Value}` : Value;
type Optional<Values> = { [Name in keyof Values]?: Values[Name] | null | undefined };

/** The names of the elements' attributes without `lang`, which React's own types have. */
type AttributeName = Exclude<(typeof ATTRIBUTES)[number], "lang">;
type Attributes = { [Name in AttributeName]: OrText<WukongChatElement[ToProperty<Name>]> } & { class: string };
type Properties = Pick<WukongChatElement, (typeof PROPERTIES)[number]>;
type Listeners = { [Name in keyof ElementEvents as `on${Name}`]: (event: ElementEvents[Name]) => void };
type HtmlProps<Element> = React.DetailedHTMLProps<React.HTMLAttributes<Element>, Element>;

/**
 * React 18, the last version with `createFactory`, turns each prop of a custom element into an attribute of that name.
 * So properties, listeners and `className` have no effect there.
 */
type Props<Element> = "createFactory" extends keyof typeof React
  ? Omit<HtmlProps<Element>, "className"> & Optional<Attributes>
  : HtmlProps<Element> & Optional<Attributes & Properties & Listeners>;

declare module "react" {
  namespace JSX {
    interface IntrinsicElements {
      "wukong-chat": Props<WukongChatElement>;
      "wukong-inbox": Props<WukongInboxElement>;
    }
  }
}
