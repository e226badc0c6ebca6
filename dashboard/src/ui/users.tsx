import { link } from "../router";

/** A service or container that uses a resource. */
export interface User {
  name: string;
  href: string;
}

export const userOf = ({ id, name }: { id: string; name: string }): User => ({ name, href: link("services", id) });

/** Shows what uses a resource: the name if there is one user, otherwise the count. */
export function Users({ of }: { of: readonly User[] }) {
  const [first] = of;
  if (!first) return <span class="hint">nobody</span>;
  const names = of.map(({ name }) => name).join(", ");
  return of.length > 1 ? <span title={names}>{names}</span> : <a href={first.href}>{first.name}</a>;
}
