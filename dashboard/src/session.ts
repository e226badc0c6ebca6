/** The current session: `undefined` while loading, `null` if a login is required. */
import { effect, signal } from "@preact/signals";
import { ApiError, get, loggedOut, send } from "./api";
import { comeBack } from "./login/provider";
import { link, place, replace } from "./router";
import { keep } from "./token";

export interface Session {
  user: { name: string; role: string; stacks: string[]; allowed?: string[] } | null;
  server: string;
  version: string;
  login?: boolean; // false under `shoal dashboard`, which has no login or logout
}

export const session = signal<Session | null | undefined>(undefined);
export const trouble = signal(""); // error from loading the session
export const refusal = signal(""); // error from the OpenID Connect login

effect(() => {
  if (loggedOut.value) session.value = null;
});

/**
 * Returns whether the user's role allows changing the services of `stack` or, without a stack, allows everything. The
 * server enforces permissions; this check only hides actions that it would reject.
 */
export function may(stack = ""): boolean {
  const user = session.value?.user;
  return !user || user.role === "admin" || (user.role === "deploy" && user.stacks.includes(stack));
}

/** Returns whether the user's role allows an API route, such as `POST /volumes/create`. */
export function can(route: string): boolean {
  const user = session.value?.user;
  return !user || user.role === "admin" || (user.allowed?.includes(route) ?? false);
}

export async function recall(): Promise<void> {
  trouble.value = "";
  try {
    await enter();
    session.value = await get<Session>("/dashboard/session");
  } catch (error) {
    if (error instanceof ApiError && error.status === 401) session.value = null;
    else trouble.value = error instanceof Error ? error.message : String(error);
  }
}

/** Logs in with the ticket in the URL that `shoal dashboard` prints, which is valid for one browser. */
async function enter(): Promise<void> {
  const { page, query } = place.value;
  if (page !== "enter") return signIn();
  const { token } = await send<{ token: string }>("POST", "/dashboard/session", { ticket: query.get("ticket") });
  keep(token, true);
  replace(link(""));
}

/** Completes an OpenID Connect login if the provider has just redirected back. */
async function signIn(): Promise<void> {
  try {
    const token = await comeBack();
    if (token) keep(token);
  } catch (error) {
    refusal.value = error instanceof Error ? error.message : String(error);
  }
}

// In a tab that still shows an earlier run, opening the login URL changes only the fragment, so force a reload.
addEventListener("hashchange", () => {
  if (place.value.page === "enter") location.reload();
});

/** Exchanges the user's token for a session token and discards the user's token. */
export async function login(token: string): Promise<void> {
  keep(token);
  try {
    const found = await get<Session>("/dashboard/session");
    keep((await send<{ token: string }>("POST", "/dashboard/session")).token);
    session.value = found;
  } catch (error) {
    keep("");
    throw error;
  }
}

/** Ends the session and reloads the page, which discards all cached data and open connections. */
export async function logout(): Promise<void> {
  await send("DELETE", "/dashboard/session").catch(() => undefined); // the session also expires automatically
  keep("");
  location.reload();
}
