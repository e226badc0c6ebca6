export const DOMAIN_PATH = "/shoal/v1/cluster/dashboard";

/** Only admins receive the optional members, and only while the domain is enabled. */
export interface DashboardDomain {
  IsEnabled: boolean;
  Hostname: string;
  URL: string;
  Allow?: string[];
  State?: "pending" | "ready" | "failed";
  Certificate?: { Issuer: string; Until: string } | null;
  Problems?: { Text: string; Remedy: string }[];
  Warnings?: string[];
}

/** Returns whether this page was loaded from the domain, so that a change can cut it off. */
export function isOpenAt(domain: DashboardDomain): boolean {
  return domain.IsEnabled && location.hostname === domain.Hostname;
}
