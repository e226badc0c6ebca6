/**
 * The session token is kept in Web Storage, which browsers isolate per port. A cookie would be sent to every port of
 * the host, including other users' services.
 */
const STORAGE_KEY = "shoal.token";

let currentToken = "";
try {
  currentToken = sessionStorage.getItem(STORAGE_KEY) ?? localStorage.getItem(STORAGE_KEY) ?? "";
} catch {
  // Storage is disabled: the token lasts until the page is reloaded.
}

/** Returns the Authorization header value, or "" without a token. The token is encoded because it is user input. */
export const authorizationHeader = (): string => currentToken && `Bearer ${encodeURI(currentToken)}`;

/** Stores the token for this tab, or for all tabs if `allTabs` is set. "" clears it. */
export function storeToken(token: string, allTabs = false): void {
  currentToken = token;
  try {
    sessionStorage.removeItem(STORAGE_KEY);
    localStorage.removeItem(STORAGE_KEY);
    if (token) (allTabs ? localStorage : sessionStorage).setItem(STORAGE_KEY, token);
  } catch {
    // Storage is disabled: the token lasts until the page is reloaded.
  }
}
