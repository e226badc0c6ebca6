import type { ComponentChildren } from "preact";

/** Renders an empty state with an explanation and a suggested next step. */
export function EmptyState({ title, children }: { title: string; children?: ComponentChildren }) {
  return (
    <div class="empty">
      <strong>{title}</strong>
      {children && <div>{children}</div>}
    </div>
  );
}
