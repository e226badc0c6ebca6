/** API types for web routes, and pure functions that describe their health, certificates and settings. */
import type { Health } from "../health";
import { type Codec, bytes, time } from "../services/codecs";
import { duration } from "../ui/time";

export const PATH = "/shoal/v1/cluster/web";

type Value = string | number | boolean | string[] | Record<string, string>;

export interface Address {
  Address: string; // host and path
  URL: string;
  Service: string;
  ServiceID: string;
  Port: number; // target port of the tasks; 0 if unknown
  Troubles: string[]; // node errors come last
  Until: string | null;
  // Managers of the previous release omit the following fields.
  Shown?: string; // the URL with its hostname in Unicode
  Nodes?: Record<string, string>; // nodes that do not serve the route: name to reason
  Steps?: Record<string, string>; // suggested fixes for some of the errors
  Settings?: Record<string, Value>;
  Certificate?: { Issuer: string; Since: string; Until: string; Renewal: string | null } | null;
  Pending?: boolean; // the first certificate has not been issued yet
}

/** Returns the errors of the route itself, excluding node errors. */
export const troubles = ({ Troubles, Nodes = {} }: Address): string[] =>
  Troubles.slice(0, Troubles.length - Object.keys(Nodes).length);

/** Returns a route's status. `running` is the number of running tasks of its service. */
export function addressHealth(address: Address, running: number): Health {
  const why = troubles(address).join("; ");
  if (!why) return { tone: "good", word: "ok", why };
  if (!running && !address.Settings?.["Redirect"]) return { tone: "bad", word: "down", why };
  if (address.Pending) return { tone: "busy", word: "starting", why };
  return needsCertificate(address) && !address.Until
    ? { tone: "bad", word: "down", why }
    : { tone: "warn", word: "needs a look", why };
}

/** Returns whether a browser can open the URL, which excludes wildcard hosts. */
export const isOpen = (url: string): boolean => /^https?:\/\/[^*]+$/.test(url);

/** Strips the scheme from a URL, as the route list does. */
export const addressOf = (url: string): string => url.replace(/^https?:\/\//, "");

/** Returns the route's address for display. */
export const shown = ({ Shown, URL }: Address): string => addressOf(Shown ?? URL);

const hostOf = ({ Address }: Address): string => Address.split("/")[0]!;
const isHere = (address: Address): boolean => /\.?(localhost|internal)$/.test(hostOf(address));
const needsCertificate = (address: Address): boolean =>
  !["off", "passthrough"].includes(String(address.Settings?.["TLS"])) && !isHere(address);

/** Returns whether the cluster obtains the route's certificate from a CA. */
export const isRenewed = (address: Address): boolean => needsCertificate(address) && !address.Settings?.["Certificate"];

/** Returns the hostname that the certificate is requested for. */
export const certified = hostOf;

/** Describes the issuer of the certificate that clients see. */
export function issuer(address: Address): string {
  if (address.Settings?.["TLS"] === "off") return "none, by HTTP alone";
  if (address.Settings?.["TLS"] === "passthrough") return "that of its tasks";
  if (address.Certificate) return address.Certificate.Issuer || "an authority without a name";
  return isHere(address) ? "the node's own" : "none yet";
}

/** Formats the certificate's expiry as `in 62 d`, or "" if there is none. `now` is in Unix seconds. */
export function ends({ Until }: Address, now: number): string {
  if (!Until) return "";
  const left = Date.parse(Until) / 1000 - now;
  return left > 0 ? `in ${duration(left)}` : `${duration(-left)} ago`;
}

const CODECS: Record<string, Codec<number>> = { MaxBody: bytes, Timeout: time };

/** Formats the route's settings with their compose file keys: `strip, rate: 20/s`. */
export const settings = ({ Settings = {} }: Address): string =>
  Object.entries(Settings)
    .map(([field, value]) => {
      const name = field.replace(/([a-z])([A-Z])/g, "$1_$2").toLowerCase();
      return value === true ? name : `${name}: ${written(field, value)}`;
    })
    .join(", ");

function written(field: string, value: Value): string {
  if (typeof value === "number") return CODECS[field]?.show(value) ?? `${value}`;
  if (Array.isArray(value)) return value.join(" ");
  if (typeof value === "object")
    return Object.entries(value)
      .map(([name, text]) => `${name}=${text}`)
      .join(" ");
  return `${value}`;
}

export interface Away {
  nodes: string[];
  why: string;
  next: string;
}

/** Returns the nodes that do not route to services, grouped by reason. */
export function away(addresses: readonly Address[]): Away[] {
  const found = new Map<string, Away>();
  for (const { Nodes = {}, Steps } of addresses)
    for (const [node, why] of Object.entries(Nodes)) {
      const known = found.get(why) ?? { nodes: [], why, next: Steps?.[`node ${node}: ${why}`] ?? "" };
      if (!known.nodes.includes(node)) known.nodes.push(node);
      found.set(why, known);
    }
  return [...found.values()];
}
