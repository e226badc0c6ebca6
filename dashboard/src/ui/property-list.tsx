import type { ComponentChildren } from "preact";

/** Renders name-value pairs, omitting those without a value. */
export function PropertyList({ items }: { items: [string, ComponentChildren][] }) {
  return (
    <dl class="properties">
      {items
        .filter(([, value]) => value !== "" && value !== null && value !== undefined && value !== false)
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}
