/** The menu and its pages. Each page is loaded lazily when first opened. */
import type { ComponentType } from "preact";
import type { PageProps } from "./router";
import { canCall } from "./session";
import type { IconName } from "./ui/icon";

export interface Page {
  path: string;
  title: string;
  /** The API route that the user must be allowed to call for the page to be offered. */
  requiredRoute?: string;
  load: () => Promise<{ default: ComponentType<PageProps> }>;
}

/** An entry of the menu. If it has several pages, they appear as tabs. */
export interface Section {
  title: string;
  icon: IconName;
  pages: Page[];
}

const sections: Section[] = [
  { title: "Overview", icon: "overview", pages: [{ path: "", title: "Overview", load: () => import("./overview") }] },
  {
    title: "Stacks",
    icon: "stacks",
    pages: [
      { path: "stacks", title: "Stacks", load: () => import("./stacks") },
      { path: "deploy", title: "Deploy", requiredRoute: "POST /dashboard/project", load: () => import("./deploy") },
      {
        path: "connect",
        title: "Connect",
        requiredRoute: "POST /shoal/v1/cluster/stacks/{name}/follow",
        load: () => import("./connect"),
      },
    ],
  },
  {
    title: "Services",
    icon: "services",
    pages: [
      { path: "services", title: "Services", load: () => import("./services") },
      { path: "tasks", title: "Tasks", load: () => import("./tasks") },
      { path: "containers", title: "Containers", load: () => import("./containers") },
    ],
  },
  { title: "Domains", icon: "web", pages: [{ path: "web", title: "Domains", load: () => import("./domains") }] },
  { title: "Nodes", icon: "nodes", pages: [{ path: "nodes", title: "Nodes", load: () => import("./nodes") }] },
  {
    title: "Resources",
    icon: "volumes",
    pages: [
      {
        path: "volumes",
        title: "Volumes",
        requiredRoute: "GET /shoal/v1/cluster/volumes",
        load: () => import("./volumes"),
      },
      {
        path: "backups",
        title: "Backups",
        requiredRoute: "POST /shoal/v1/volumes/snapshots",
        load: () => import("./backups"),
      },
      {
        path: "targets",
        title: "Backup targets",
        requiredRoute: "GET /shoal/v1/volumes/targets",
        load: () => import("./targets"),
      },
      {
        path: "images",
        title: "Images",
        requiredRoute: "GET /shoal/v1/registry/usage",
        load: () => import("./images"),
      },
      { path: "networks", title: "Networks", load: () => import("./networks") },
      { path: "secrets", title: "Secrets", load: () => import("./secrets") },
      { path: "configs", title: "Configs", load: () => import("./configs") },
    ],
  },
  {
    title: "Monitoring",
    icon: "usage",
    pages: [
      { path: "usage", title: "Usage", load: () => import("./usage") },
      { path: "events", title: "Events", load: () => import("./events") },
      {
        path: "notify",
        title: "Notifications",
        requiredRoute: "GET /shoal/v1/cluster/receivers",
        load: () => import("./notifications"),
      },
      {
        path: "network",
        title: "Diagnostics",
        requiredRoute: "POST /shoal/v1/checkup",
        load: () => import("./doctor"),
      },
    ],
  },
  { title: "Logs", icon: "logs", pages: [{ path: "logs", title: "Logs", load: () => import("./logs") }] },
  {
    title: "Terminal",
    icon: "terminal",
    pages: [
      {
        path: "terminal",
        title: "Terminal",
        requiredRoute: "POST /containers/{id}/exec",
        load: () => import("./terminal"),
      },
    ],
  },
  {
    title: "Users",
    icon: "users",
    pages: [
      { path: "users", title: "Users", requiredRoute: "GET /shoal/v1/cluster/users", load: () => import("./users") },
    ],
  },
];

export const pages: Page[] = sections.flatMap((section) => section.pages);

const isAvailable = ({ requiredRoute }: Page): boolean => !requiredRoute || canCall(requiredRoute);

/** Returns the pages available to the user's role. */
export const availablePages = (): Page[] => pages.filter(isAvailable);

/** Returns the menu, limited to the pages available to the user's role. */
export const availableSections = (): Section[] =>
  sections
    .map((section) => ({ ...section, pages: section.pages.filter(isAvailable) }))
    .filter((section) => section.pages.length > 0);
