/** Pure functions that convert the cluster's web settings between the API and the form, and build update requests. */
import { words } from "../notify/receivers";
import { labels } from "../services/codecs";

export interface Told {
  Directory: string;
  Email: string;
  Profile: string;
  Binding: string;
  DNS: string;
  Trusted: string[];
  ProxyProtocol: boolean;
  Labels: string;
}

/**
 * Returns the initial form values. `roots`, `bindingKey` and `dnsSettings` are never displayed; leaving them empty
 * keeps the stored values.
 */
export const typed = (told: Told) => ({
  directory: told.Directory,
  roots: "",
  email: told.Email,
  profile: told.Profile,
  binding: told.Binding,
  bindingKey: "",
  dns: told.DNS,
  dnsSettings: "",
  trusted: told.Trusted.join(", "),
  proxyProtocol: told.ProxyProtocol,
  traefik: told.Labels === "traefik",
});

export type Typed = ReturnType<typeof typed>;

export const isChanged = (told: Told, now: Typed): boolean => JSON.stringify(typed(told)) !== JSON.stringify(now);

/**
 * Builds the `POST` body from the changed fields and those that must accompany them. Invalid input throws an Error with
 * a user-facing message.
 */
export function change(told: Told, now: Typed): Record<string, unknown> {
  const before = typed(told);
  const differs = (...fields: (keyof Typed)[]): boolean => fields.some((field) => before[field] !== now[field]);
  return {
    ...(differs("directory") && { Directory: now.directory.trim() }),
    ...(differs("directory", "roots") && { Roots: now.roots.trim() }),
    ...(differs("email") && { Email: now.email.trim() }),
    ...(differs("profile") && { Profile: now.profile.trim() }),
    ...(differs("binding", "bindingKey") && { Binding: now.binding.trim(), BindingKey: now.bindingKey.trim() }),
    ...(differs("dns", "dnsSettings") && { DNS: now.dns.trim(), DNSSettings: labels.read(now.dnsSettings, undefined) }),
    ...(differs("trusted") && { Trusted: words(now.trusted) }),
    ...(differs("proxyProtocol") && { ProxyProtocol: now.proxyProtocol }),
    ...(differs("traefik") && { Labels: now.traefik ? "traefik" : "" }),
  };
}
