/** Pure functions that convert the cluster's web settings between the API and the form, and build update requests. */
import { splitList } from "../notifications/receivers";
import { labelsCodec } from "../services/codecs";

export interface WebSettings {
  Directory: string;
  Email: string;
  Profile: string;
  Binding: string;
  DNS: string;
  Trusted: string[];
  TrustedHeaders?: string[]; // missing while the leader runs 0.8.0
  ProxyProtocol: boolean;
  Labels: string;
}

/**
 * Returns the initial form values. `roots`, `bindingKey` and `dnsSettings` are never displayed; leaving them empty
 * keeps the stored values.
 */
export const initialFormValues = (settings: WebSettings) => ({
  directory: settings.Directory,
  roots: "",
  email: settings.Email,
  profile: settings.Profile,
  binding: settings.Binding,
  bindingKey: "",
  dns: settings.DNS,
  dnsSettings: "",
  trusted: settings.Trusted.join(", "),
  trustedHeaders: settings.TrustedHeaders?.join(", ") ?? "",
  proxyProtocol: settings.ProxyProtocol,
  traefik: settings.Labels === "traefik",
});

export type FormValues = ReturnType<typeof initialFormValues>;

export const hasChanges = (settings: WebSettings, form: FormValues): boolean =>
  JSON.stringify(initialFormValues(settings)) !== JSON.stringify(form);

/**
 * Builds the `POST` body from the changed fields and those that must accompany them. Invalid input throws an Error with
 * a user-facing message.
 */
export function buildUpdateRequest(settings: WebSettings, form: FormValues): Record<string, unknown> {
  const before = initialFormValues(settings);
  const differs = (...fields: (keyof FormValues)[]): boolean => fields.some((field) => before[field] !== form[field]);
  return {
    ...(differs("directory") && { Directory: form.directory.trim() }),
    ...(differs("directory", "roots") && { Roots: form.roots.trim() }),
    ...(differs("email") && { Email: form.email.trim() }),
    ...(differs("profile") && { Profile: form.profile.trim() }),
    ...(differs("binding", "bindingKey") && { Binding: form.binding.trim(), BindingKey: form.bindingKey.trim() }),
    ...(differs("dns", "dnsSettings") && { DNS: form.dns.trim() }),
    ...(form.dnsSettings.trim() !== "" && { DNSSettings: labelsCodec.parse(form.dnsSettings, undefined) }),
    ...(differs("trusted") && { Trusted: splitList(form.trusted) }),
    ...(differs("trustedHeaders") && { TrustedHeaders: splitList(form.trustedHeaders) }),
    ...(differs("proxyProtocol") && { ProxyProtocol: form.proxyProtocol }),
    ...(differs("traefik") && { Labels: form.traefik ? "traefik" : "" }),
  };
}
