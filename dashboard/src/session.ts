/** The current session: `undefined` while loading, `null` if a login is required. */
import { effect, signal } from "@preact/signals";
import { ApiError, getJson, unauthorizedCount, sendJson } from "./api";
import { finishOidcLogin } from "./login/oidc";
import { pageUrl, currentLocation, replaceUrl } from "./router";
import { storeToken } from "./token";

export interface Session {
  user: { name: string; role: string; stacks: string[]; previewGroups?: string[]; allowed?: string[] } | null;
  server: string;
  version: string;
  host?: string; // the daemon's hostname under `shoal dashboard`, which serves the page from another address
  login?: boolean; // false under `shoal dashboard`, which has no login or logout
}

export const session = signal<Session | null | undefined>(undefined);
export const sessionError = signal(""); // error from loading the session
export const oidcError = signal(""); // error from the OpenID Connect login

/** Returns the hostname at which the user's machine reaches the cluster. */
export const clusterHost = (): string => session.value?.host ?? location.hostname;

effect(() => {
  if (unauthorizedCount.value) session.value = null;
});

/**
 * Returns whether the user's role allows changing the services of `stack` or, without a stack, allows everything. The
 * server enforces permissions; this check only hides actions that it would reject.
 */
export function canManage(stack = ""): boolean {
  const user = session.value?.user;
  if (!user || user.role === "admin") return true;
  const group = /^(.+)-[0-9]+$/.exec(stack)?.[1] ?? "";
  return user.role === "deploy" && (user.stacks.includes(stack) || !!user.previewGroups?.includes(group));
}

/** Returns the stacks in which a deploy user can create objects. A preview group is not a stack. */
export function grantedStacks(): string[] {
  const user = session.value?.user;
  return user?.stacks.filter((name) => !user.previewGroups?.includes(name)) ?? [];
}

/** Returns whether the user's role allows an API route, such as `POST /volumes/create`. */
export function canCall(route: string): boolean {
  const user = session.value?.user;
  return !user || user.role === "admin" || (user.allowed?.includes(route) ?? false);
}

export async function loadSession(): Promise<void> {
  sessionError.value = "";
  try {
    await loginFromUrl();
    session.value = await getJson<Session>("/dashboard/session");
  } catch (error) {
    if (error instanceof ApiError && error.status === 401) session.value = null;
    else sessionError.value = error instanceof Error ? error.message : String(error);
  }
}

/** Logs in with the ticket in the URL that `shoal dashboard` prints, which is valid for one browser. */
async function loginFromUrl(): Promise<void> {
  const { page, query } = currentLocation.value;
  if (page !== "enter") return completeOidcLogin();
  const { token } = await sendJson<{ token: string }>("POST", "/dashboard/session", { ticket: query.get("ticket") });
  storeToken(token, true);
  replaceUrl(pageUrl(""));
}

/** Completes an OpenID Connect login if the provider has just redirected back. */
async function completeOidcLogin(): Promise<void> {
  try {
    const token = await finishOidcLogin();
    if (token) storeToken(token);
  } catch (error) {
    oidcError.value = error instanceof Error ? error.message : String(error);
  }
}

// In a tab that still shows an earlier run, opening the login URL changes only the fragment, so force a reload.
addEventListener("hashchange", () => {
  if (currentLocation.value.page === "enter") location.reload();
});

/** Exchanges the user's token for a session token and discards the user's token. */
export async function login(token: string): Promise<void> {
  storeToken(token);
  try {
    const current = await getJson<Session>("/dashboard/session");
    storeToken((await sendJson<{ token: string }>("POST", "/dashboard/session")).token);
    session.value = current;
  } catch (error) {
    storeToken("");
    throw error;
  }
}

/** Ends the session and reloads the page, which discards all cached data and open connections. */
export async function logout(): Promise<void> {
  await sendJson("DELETE", "/dashboard/session").catch(() => undefined); // the session also expires automatically
  storeToken("");
  location.reload();
}
