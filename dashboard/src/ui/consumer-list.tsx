/** A service, stack or container that needs a resource. */
export interface Consumer {
  name: string;
  href: string;
  /** True if the resource is needed only for a rollback or after scaling up, which does not prevent its removal. */
  isIdle?: boolean;
}

/** Shows what uses a resource: the name if there is one user, otherwise the count. */
export function ConsumerList({ consumers }: { consumers: readonly Consumer[] }) {
  const [first] = consumers;
  if (!first) return <span class="hint">unused</span>;
  const names = consumers.map(({ name }) => name).join(", ");
  return consumers.length > 1 ? <span title={names}>{names}</span> : <a href={first.href}>{first.name}</a>;
}
