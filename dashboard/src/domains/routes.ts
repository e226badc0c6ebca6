/** API types for web routes, and pure functions that describe their health, certificates and settings. */
import type { Health } from "../health";
import { type Codec, bytesCodec, durationCodec } from "../services/codecs";
import { formatDuration } from "../ui/time";

export const ROUTES_PATH = "/shoal/v1/cluster/web";

type SettingValue = string | number | boolean | string[] | Record<string, string>;

export interface Route {
  Address: string; // host and path
  URL: string;
  Service: string;
  ServiceID: string;
  Port: number; // target port of the tasks; 0 if unknown
  Troubles: string[]; // node errors come last
  Until: string | null;
  Shown: string; // the URL with its hostname in Unicode
  Nodes: Record<string, string>; // nodes that do not serve the route: name to reason
  Steps: Record<string, string>; // suggested fixes for some of the errors
  Settings: Record<string, SettingValue>;
  Certificate: { Issuer: string; Since: string; Until: string; Renewal: string | null } | null;
  Down: boolean; // one of the errors makes requests fail
  Pending: boolean; // the first certificate has not been issued yet
}

/** Returns the errors of the route itself, excluding node errors. */
export const routeErrors = ({ Troubles, Nodes }: Route): string[] =>
  Troubles.slice(0, Troubles.length - Object.keys(Nodes).length);

/** Labels the managers' verdict on a route. */
export function routeHealth(route: Route): Health {
  const reason = routeErrors(route).join("; ");
  if (!reason && route.Settings["Maintenance"])
    return { tone: "off", label: "in maintenance", reason: "every request gets status 503" };
  if (!reason) return { tone: "good", label: "healthy", reason };
  if (route.Down) return { tone: "bad", label: "down", reason };
  if (route.Pending) return { tone: "busy", label: "starting", reason };
  return { tone: "warn", label: "needs attention", reason };
}

/** Strips the scheme from a URL, as the route list does. */
export const stripScheme = (url: string): string => url.replace(/^https?:\/\//, "");

/** Returns the route's address for display. */
export const displayAddress = ({ Shown }: Route): string => stripScheme(Shown);

/** Names under localhost can be automatic, and visitors cannot reach them. */
export const isOwnDomain = (url: string): boolean => !/^https?:\/\/[^/]*\.localhost(:|\/|$)/.test(url);

const hostOf = ({ Address }: Route): string => Address.split("/")[0]!;
const isLocalDomain = (route: Route): boolean => /\.?(localhost|internal)$/.test(hostOf(route));
const needsCertificate = (route: Route): boolean =>
  !["off", "passthrough"].includes(String(route.Settings["TLS"])) && !isLocalDomain(route);

/** Returns whether the cluster obtains the route's certificate from a CA. */
export const hasManagedCertificate = (route: Route): boolean =>
  needsCertificate(route) && !route.Settings["Certificate"];

/** Returns the hostname that the certificate is requested for. */
export const certificateHost = hostOf;

/** Describes the issuer of the certificate that clients see. */
export function describeIssuer(route: Route): string {
  if (route.Settings["TLS"] === "off") return "none (HTTP only)";
  if (route.Settings["TLS"] === "passthrough") return "TLS passthrough";
  if (route.Certificate) return route.Certificate.Issuer || "unknown issuer";
  return isLocalDomain(route) ? "issued by the node" : "none yet";
}

/** Formats the certificate's expiry as `in 62 days`, or "" if there is none. `now` is in Unix seconds. */
export function formatExpiry({ Until }: Route, now: number): string {
  if (!Until) return "";
  const remaining = Date.parse(Until) / 1000 - now;
  return remaining > 0 ? `in ${formatDuration(remaining)}` : `${formatDuration(-remaining)} ago`;
}

const CODECS: Record<string, Codec<number>> = { MaxBody: bytesCodec, Timeout: durationCodec };

/** Formats the route's settings with their compose file keys: `strip, rate: 20/s`. */
export const formatRouteSettings = ({ Settings }: Route): string =>
  Object.entries(Settings)
    .map(([field, value]) => {
      const name = field.replace(/([a-z])([A-Z])/g, "$1_$2").toLowerCase();
      return value === true ? name : `${name}: ${formatSettingValue(field, value)}`;
    })
    .join(", ");

function formatSettingValue(field: string, value: SettingValue): string {
  if (typeof value === "number") return CODECS[field]?.format(value) ?? `${value}`;
  if (Array.isArray(value)) return value.join(" ");
  if (typeof value === "object")
    return Object.entries(value)
      .map(([name, text]) => `${name}=${text}`)
      .join(" ");
  return `${value}`;
}

export interface NodeRoutingError {
  nodes: string[];
  reason: string;
  fix: string;
}

/** Returns the nodes that do not route to services, grouped by reason. */
export function nodeRoutingErrors(routes: readonly Route[]): NodeRoutingError[] {
  const byReason = new Map<string, NodeRoutingError>();
  for (const { Nodes, Steps } of routes)
    for (const [node, reason] of Object.entries(Nodes)) {
      const group = byReason.get(reason) ?? { nodes: [], reason, fix: Steps[`node ${node}: ${reason}`] ?? "" };
      if (!group.nodes.includes(node)) group.nodes.push(node);
      byReason.set(reason, group);
    }
  return [...byReason.values()];
}
