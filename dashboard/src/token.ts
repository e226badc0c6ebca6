/**
 * The session token is kept in Web Storage, which browsers isolate per port. A cookie would be sent to every port of
 * the host, including other users' services.
 */
const NAME = "shoal.token";

let held = "";
try {
  held = sessionStorage.getItem(NAME) ?? localStorage.getItem(NAME) ?? "";
} catch {
  // Storage is disabled: the token lasts until the page is reloaded.
}

/** Returns the Authorization header value, or "" without a token. The token is encoded because it is user input. */
export const bearer = (): string => held && `Bearer ${encodeURI(held)}`;

/** Stores the token for this tab, or for all tabs if `all` is set. "" clears it. */
export function keep(token: string, all = false): void {
  held = token;
  try {
    sessionStorage.removeItem(NAME);
    localStorage.removeItem(NAME);
    if (token) (all ? localStorage : sessionStorage).setItem(NAME, token);
  } catch {
    // Storage is disabled: the token lasts until the page is reloaded.
  }
}
