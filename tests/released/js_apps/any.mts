/** `any` is assignable to every type and from it, so a test of assignability misses a type that replaces it. */

type IsAny<Type> = 0 extends 1 & Type ? true : false;

type Child<Type> = Type extends (...parameters: never) => infer Result
  ? { "()": Awaited<Result> }
  : Type extends readonly (infer Item)[]
    ? { "[]": Item }
    : Type extends Error | AbortSignal | URL | Node | Event
      ? never
      : Extract<Type, object>;

type Keys<Type> = Type extends unknown ? Extract<keyof Type, string> : never;
type At<Type, Key> = Type extends unknown ? Type[Key & keyof Type] : never;

/** The paths, up to six steps long, at which `Then` has `any` and `Now` has not. */
export type LostAny<Then, Now, Path extends string = "", Steps extends unknown[] = []> =
  IsAny<Then> extends true
    ? IsAny<Now> extends true
      ? never
      : Path
    : Steps["length"] extends 6
      ? never
      : {
          [Key in Keys<Child<Then>>]: LostAny<
            At<Child<Then>, Key>,
            At<Child<Now>, Key>,
            `${Path}.${Key}`,
            [...Steps, 0]
          >;
        }[Keys<Child<Then>>];
