/**
 * The session token is kept in Web Storage, which browsers isolate per origin. A cookie would be sent to every port of
 * the host, including other users' services. The user's own token is never stored.
 */
const STORAGE_KEY = "shoal.token";
const DOMAIN_SESSION_PREFIX = "shoal_session_"; // as in common/protocol/users_api.py

/** Returns undefined if storage is disabled. */
function readStoredToken(): string | undefined {
  try {
    return sessionStorage.getItem(STORAGE_KEY) ?? localStorage.getItem(STORAGE_KEY) ?? "";
  } catch {
    return undefined;
  }
}

let currentToken = readStoredToken() ?? "";

/** Returns the Authorization header value, or "" without a token. The token is encoded because it is user input. */
export const authorizationHeader = (token = currentToken): string => token && `Bearer ${encodeURI(token)}`;

/** Stores a session token for this tab, or for all tabs, which is the default at the dashboard's domain. */
export function storeToken(token: string, allTabs = token.startsWith(DOMAIN_SESSION_PREFIX)): void {
  currentToken = token;
  try {
    (allTabs ? sessionStorage : localStorage).removeItem(STORAGE_KEY);
    (allTabs ? localStorage : sessionStorage).setItem(STORAGE_KEY, token);
  } catch {
    // Storage is disabled: the token lasts until the page is reloaded.
  }
}

/** Forgets this tab's token. One that another tab has stored since then is kept. */
export function forgetToken(): void {
  try {
    for (const storage of [sessionStorage, localStorage])
      if (storage.getItem(STORAGE_KEY) === currentToken) storage.removeItem(STORAGE_KEY);
  } catch {
    // Storage is disabled, so it has no token.
  }
  currentToken = "";
}

/** Calls `listener` when another tab has logged in or out, also while this page was in the browser's history. */
export function watchOtherTabs(listener: (isLoggedIn: boolean) => void): void {
  const compare = (): void => {
    const stored = readStoredToken();
    if (stored !== undefined && stored !== currentToken) listener(stored !== "");
  };
  addEventListener("storage", ({ key }) => {
    if (key === STORAGE_KEY || key === null) compare();
  });
  addEventListener("pageshow", ({ persisted }) => {
    if (persisted) compare();
  });
}
