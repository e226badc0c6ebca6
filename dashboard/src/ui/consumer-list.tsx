import { pageUrl } from "../router";

/** A service or container that uses a resource. */
export interface Consumer {
  name: string;
  href: string;
}

export const serviceConsumer = ({ id, name }: { id: string; name: string }): Consumer => ({
  name,
  href: pageUrl("services", id),
});

/** Shows what uses a resource: the name if there is one user, otherwise the count. */
export function ConsumerList({ consumers }: { consumers: readonly Consumer[] }) {
  const [first] = consumers;
  if (!first) return <span class="hint">unused</span>;
  const names = consumers.map(({ name }) => name).join(", ");
  return consumers.length > 1 ? <span title={names}>{names}</span> : <a href={first.href}>{first.name}</a>;
}
