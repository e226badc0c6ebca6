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
  { path: "web", title: "Web addresses", icon: "web", group: "Cluster", load: () => import("./domains") },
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
    group: "Kept for services",
    requiredRoute: "GET /shoal/v1/cluster/volumes",
    load: () => import("./volumes"),
  },
  {
    path: "networks",
    title: "Networks",
    icon: "network",
    group: "Kept for services",
    load: () => import("./networks"),
  },
  { path: "secrets", title: "Secrets", icon: "secrets", group: "Kept for services", load: () => import("./secrets") },
  { path: "configs", title: "Configs", icon: "configs", group: "Kept for services", load: () => import("./configs") },
  { path: "usage", title: "Usage", icon: "usage", group: "Watch", load: () => import("./usage") },
  { path: "logs", title: "Logs", icon: "logs", group: "Watch", load: () => import("./logs") },
  { path: "events", title: "Events", icon: "events", group: "Watch", load: () => import("./events") },
  {
    path: "notify",
    title: "Messages",
    icon: "bell",
    group: "Watch",
    requiredRoute: "GET /shoal/v1/cluster/receivers",
    load: () => import("./notifications"),
  },
  {
    path: "deploy",
    title: "Deploy",
    icon: "deploy",
    group: "Act",
    requiredRoute: "POST /dashboard/project",
    load: () => import("./deploy"),
  },
  {
    path: "terminal",
    title: "Terminal",
    icon: "terminal",
    group: "Act",
    requiredRoute: "POST /containers/{id}/exec",
    load: () => import("./terminal"),
  },
  {
    path: "network",
    title: "Network doctor",
    icon: "doctor",
    group: "Act",
    requiredRoute: "POST /shoal/v1/checkup",
    load: () => import("./doctor"),
  },
];

/** Returns the pages available to the user's role. */
export const availablePages = (): Page[] =>
  pages.filter(({ requiredRoute }) => !requiredRoute || canCall(requiredRoute));
