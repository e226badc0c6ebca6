/** A service, stack or container that needs a resource. */
export interface Consumer {
  name: string;
  /** Missing if the dashboard has no page for it. */
  href?: string;
  /** True if no task needs the resource now, so that it can be removed. */
  isIdle?: boolean;
  /** What stops working if it is removed. */
  warning?: string;
}

/** Shows what uses a resource: the name if there is one user, otherwise all names. Null means unknown. */
export function ConsumerList({ consumers }: { consumers: readonly Consumer[] | null }) {
  if (!consumers) return <span class="hint">unknown</span>;
  const [first] = consumers;
  if (!first) return <span class="hint">unused</span>;
  const names = consumers.map(({ name }) => name).join(", ");
  return consumers.length > 1 || !first.href ? (
    <span title={names}>{names}</span>
  ) : (
    <a href={first.href}>{first.name}</a>
  );
}
