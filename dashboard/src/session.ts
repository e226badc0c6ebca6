/** The current session: `undefined` while loading, `null` if a login is required. */
import { batch, effect, signal } from "@preact/signals";
import { discardLoadedData } from "./access";
import { ApiError, getJson, isUnauthorized, postLogin, request, unauthorizedCount } from "./api";
import { finishOidcLogin } from "./login/oidc";
import { pageUrl, currentLocation, replaceUrl } from "./router";
import { authorizationHeader, forgetToken, storeToken, watchOtherTabs } from "./token";
import { toast } from "./ui/toast";

export interface Session {
  user: { name: string; role: string; stacks: string[]; previewGroups?: string[]; allowed?: string[] } | null;
  server: string;
  version: string;
  host?: string; // the daemon's hostname under `shoal dashboard`, which serves the page from another address
  login?: boolean; // false under `shoal dashboard`, which has no login or logout
}

const SESSION_PATH = "/dashboard/session";
const UNCONFIRMED_LOGOUT_PAGE = "logged-out";
const LOGOUT_TIMEOUT_MS = 15_000;

export const session = signal<Session | null | undefined>(undefined);
export const sessionError = signal(""); // error from loading the session
export const loginNotice = signal(""); // why the login form is shown, if the user does not expect it

/** Returns the hostname at which the user's machine reaches the cluster. */
export const clusterHost = (): string => session.value?.host ?? location.hostname;

let hasEndedSession = false;
let isCheckingSession = false;
let needsSessionCheck = false;

/** Asks the server whether the session is still valid, and which permissions it has now. */
export function checkSession(): void {
  needsSessionCheck = true;
  if (!isCheckingSession) void runSessionChecks();
}

async function runSessionChecks(): Promise<void> {
  isCheckingSession = true;
  while (needsSessionCheck && session.peek()) {
    needsSessionCheck = false;
    await getJson<Session>(SESSION_PATH).then(updateSession, endRejectedSession);
  }
  isCheckingSession = false;
}

function updateSession(current: Session): void {
  const previous = session.peek();
  if (!previous || JSON.stringify(current) === JSON.stringify(previous)) return;
  const loss = describeLostAccess(previous.user, current.user);
  batch(() => {
    session.value = current;
    if (loss) discardLoadedData();
  });
  if (loss) toast(loss);
}

/** Returns "" if the user may still see everything that the page has loaded. */
function describeLostAccess(before: Session["user"], after: Session["user"]): string {
  if (!before || !after) return "";
  if (before.role !== after.role) return `Your role is now ${after.role}.`;
  const lost = before.stacks.filter((stack) => !after.stacks.includes(stack));
  return lost.length ? `You no longer have access to ${lost.join(", ")}.` : "";
}

function endRejectedSession(error: unknown): void {
  if (isUnauthorized(error)) showSessionEnd();
  else if (error instanceof ApiError && error.status === 403) showSessionEnd(error.message);
}

function showSessionEnd(notice = "Your session has ended."): void {
  hasEndedSession = true;
  batch(() => {
    loginNotice.value = notice;
    requireLogin();
    discardLoadedData();
  });
}

function requireLogin(): void {
  forgetToken();
  session.value = null;
}

// Status 401 can also come from a registry or a ticket, so it does not end the session by itself.
effect(() => {
  if (unauthorizedCount.value) checkSession();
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
    reportUnconfirmedLogout();
    await loginFromUrl();
    await fetchSession();
  } catch (error) {
    if (isUnauthorized(error)) session.value = null;
    else sessionError.value = error instanceof Error ? error.message : String(error);
  }
}

async function fetchSession(): Promise<void> {
  try {
    session.value = await getJson<Session>(SESSION_PATH);
  } catch (error) {
    if (!isUnauthorized(error)) throw error;
    requireLogin();
  }
}

function reportUnconfirmedLogout(): void {
  if (currentLocation.value.page !== UNCONFIRMED_LOGOUT_PAGE) return;
  loginNotice.value =
    "This browser has forgotten your session, but the cluster did not confirm that it has ended. An admin can revoke it.";
  replaceUrl(pageUrl(""));
}

/** Logs in with the ticket in the URL that `shoal dashboard` prints, which is valid for one browser. */
async function loginFromUrl(): Promise<void> {
  const { page, query } = currentLocation.value;
  if (page !== "enter") return completeOidcLogin();
  const token = await postLogin(SESSION_PATH, { ticket: query.get("ticket") });
  storeToken(token, true);
  replaceUrl(pageUrl(""));
}

/** Completes an OpenID Connect login if the provider has just redirected back. */
async function completeOidcLogin(): Promise<void> {
  try {
    const token = await finishOidcLogin();
    if (token) storeToken(token);
  } catch (error) {
    loginNotice.value = error instanceof Error ? error.message : String(error);
  }
}

// In a tab that still shows an earlier run, opening the login URL changes only the fragment, so force a reload.
addEventListener("hashchange", () => {
  if (currentLocation.value.page === "enter") location.reload();
});

// After another tab's login, a reload discards this tab's data. After its logout, one could lose an unsaved token.
watchOtherTabs((isLoggedIn) => {
  if (!isLoggedIn) return showSessionEnd();
  session.value = undefined;
  location.reload();
});

/** Exchanges the user's token for a session token. The user's token stays in this function. */
export async function login(token: string): Promise<void> {
  const headers = { Authorization: authorizationHeader(token) };
  const current = (await (await request(SESSION_PATH, { headers })).json()) as Session;
  const issued = (await (await request(SESSION_PATH, { method: "POST", headers })).json()) as { token: string };
  storeToken(issued.token);
  if (hasEndedSession)
    location.reload(); // the page still holds the data of that session, perhaps of another user
  else session.value = current;
}

/** Ends the session and reloads the page, which discards all cached data and open connections. */
export async function logout(): Promise<void> {
  try {
    await request(SESSION_PATH, { method: "DELETE", signal: AbortSignal.timeout(LOGOUT_TIMEOUT_MS) });
  } catch (error) {
    if (!isUnauthorized(error)) replaceUrl(pageUrl(UNCONFIRMED_LOGOUT_PAGE));
  }
  forgetToken();
  location.reload();
}
