import { Fragment } from "preact";

/** Shows a domain or volume name that wraps after its separators instead of inside a word. */
export function WrappableName({ name }: { name: string }) {
  const parts = name.match(/[^._/]+[._/]*|[._/]+/g) ?? [];
  return (
    <>
      {parts.map((part, index) => (
        <Fragment key={index}>
          {index > 0 && <wbr />}
          {part}
        </Fragment>
      ))}
    </>
  );
}
