/** Pure functions that write the compose lines of a new route. Published ports have the form `8080:80/tcp`. */
import { nestLines, yamlString } from "../ui/compose-lines";

export interface RoutedService {
  key: string; // in the compose file
  ports: readonly string[];
  hasRoutes: boolean;
}

/** Returns whether the published port is one that the proxy listens on by default. */
export const isProxyPort = (port: string): boolean => /(^|:)(80|443):\d+\/tcp$/.test(port);

export const hasOnlyProxyPorts = (ports: readonly string[]): boolean => ports.length > 0 && ports.every(isProxyPort);

/** Returns the container port of a published TCP port, preferably the one published as 80, or "". */
export function suggestPort(ports: readonly string[]): string {
  const tcpPorts = ports.filter((port) => port.endsWith("/tcp"));
  const chosen = tcpPorts.find((port) => /(^|:)80:/.test(port)) ?? tcpPorts[0] ?? "";
  return /(\d+)\/tcp$/.exec(chosen)?.[1] ?? "";
}

export function formatRouteLines({ key, ports, hasRoutes }: RoutedService, address: string, port: string): string {
  const lines = [];
  if (hasOnlyProxyPorts(ports)) lines.push("ports: !reset []");
  lines.push("x-shoal:", "  web:");
  if (hasRoutes) lines.push("    # keep the existing routes as list items");
  lines.push(`    - address: ${yamlString(address)}`);
  if (port) lines.push(`      port: ${/^\d+$/.test(port) ? port : yamlString(port)}`);
  return nestLines(["services", key], lines);
}
