/** All pages in navigation order. Each is loaded lazily when first opened. */
import type { ComponentType } from "preact";
import { canCall } from "./session";
import type { IconName } from "./ui/icon";

export interface PageProps {
  /** The path segments after the page name: `["ID"]` for `#/services/ID`. */
  segments: string[];
  query: URLSearchParams;
}

export interface Page {
  path: string;
  title: string;
  icon: IconName;
  group: string;
  /** The API route that the user must be allowed to call for the page to be offered. */
  requiredRoute?: string;
  load: () => Promise<{ default: ComponentType<PageProps> }>;
}

export const pages: Page[] = [
  { path: "", title: "Overview", icon: "overview", group: "Cluster", load: () => import("./overview") },
  { path: "nodes", title: "Nodes", icon: "nodes", group: "Cluster", load: () => import("./nodes") },
  { path: "stacks", title: "Stacks", icon: "stacks", group: "Cluster", load: () => import("./stacks") },
  { path: "services", title: "Services", icon: "services", group: "Cluster", load: () => import("./services") },
  { path: "web", title: "Domains", icon: "web", group: "Cluster", load: () => import("./domains") },
  { path: "tasks", title: "Tasks", icon: "tasks", group: "Cluster", load: () => import("./tasks") },
  {
    path: "containers",
    title: "Containers",
    icon: "containers",
    group: "Cluster",
    load: () => import("./containers"),
  },
  {
    path: "images",
    title: "Images",
    icon: "images",
    group: "Cluster",
    requiredRoute: "GET /shoal/v1/registry/usage",
    load: () => import("./images"),
  },
  {
    path: "volumes",
    title: "Volumes",
    icon: "volumes",
    group: "Resources",
    requiredRoute: "GET /shoal/v1/cluster/volumes",
    load: () => import("./volumes"),
  },
  {
    path: "networks",
    title: "Networks",
    icon: "network",
    group: "Resources",
    load: () => import("./networks"),
  },
  { path: "secrets", title: "Secrets", icon: "secrets", group: "Resources", load: () => import("./secrets") },
  { path: "configs", title: "Configs", icon: "configs", group: "Resources", load: () => import("./configs") },
  { path: "usage", title: "Usage", icon: "usage", group: "Monitoring", load: () => import("./usage") },
  { path: "logs", title: "Logs", icon: "logs", group: "Monitoring", load: () => import("./logs") },
  { path: "events", title: "Events", icon: "events", group: "Monitoring", load: () => import("./events") },
  {
    path: "notify",
    title: "Notifications",
    icon: "bell",
    group: "Monitoring",
    requiredRoute: "GET /shoal/v1/cluster/receivers",
    load: () => import("./notifications"),
  },
  {
    path: "deploy",
    title: "Deploy",
    icon: "deploy",
    group: "Tools",
    requiredRoute: "POST /dashboard/project",
    load: () => import("./deploy"),
  },
  {
    path: "terminal",
    title: "Terminal",
    icon: "terminal",
    group: "Tools",
    requiredRoute: "POST /containers/{id}/exec",
    load: () => import("./terminal"),
  },
  {
    path: "network",
    title: "Network doctor",
    icon: "doctor",
    group: "Tools",
    requiredRoute: "POST /shoal/v1/checkup",
    load: () => import("./doctor"),
  },
];

/** Returns the pages available to the user's role. */
export const availablePages = (): Page[] =>
  pages.filter(({ requiredRoute }) => !requiredRoute || canCall(requiredRoute));
