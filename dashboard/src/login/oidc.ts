/**
 * Login through the cluster's OpenID Connect provider. The browser is redirected to the provider and returns with a
 * code, which the server exchanges. The state, nonce and PKCE verifier that bind the response to the request are stored
 * in this tab.
 */
import { getJson, postLogin } from "../api";
import { replaceUrl } from "../router";

export interface OidcProvider {
  address: string; // "" if no provider is configured
  name: string;
}

interface PendingLogin {
  state: string;
  nonce: string;
  verifier: string;
  place: string; // URL fragment to restore after login
}

const SIGN_IN_PATH = "/shoal/v1/sign-in";
const STORAGE_KEY = "shoal.sign-in";
const redirectUri = (): string => location.origin + location.pathname;

const toBase64Url = (bytes: Uint8Array): string =>
  btoa(String.fromCharCode(...bytes))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
const randomToken = (): string => toBase64Url(crypto.getRandomValues(new Uint8Array(48)));

export const fetchProvider = (): Promise<OidcProvider> => getJson<OidcProvider>(SIGN_IN_PATH);

/** Redirects the browser to the provider. */
export async function startOidcLogin({ address }: OidcProvider): Promise<void> {
  const pending: PendingLogin = {
    state: randomToken(),
    nonce: randomToken(),
    verifier: randomToken(),
    place: location.hash,
  };
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(pending.verifier));
  sessionStorage.setItem(STORAGE_KEY, JSON.stringify(pending));
  const target = new URL(address);
  target.searchParams.set("redirect_uri", redirectUri());
  target.searchParams.set("state", pending.state);
  target.searchParams.set("nonce", pending.nonce);
  target.searchParams.set("code_challenge", toBase64Url(new Uint8Array(digest)));
  target.searchParams.set("code_challenge_method", "S256");
  location.assign(target);
}

/** Completes the login and returns the session token if the provider has just redirected back. Otherwise returns "". */
export async function finishOidcLogin(): Promise<string> {
  const params = new URLSearchParams(location.search);
  if (!params.has("state")) return "";
  const pending = JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "null") as PendingLogin | null;
  sessionStorage.removeItem(STORAGE_KEY);
  replaceUrl(location.pathname + (pending?.place ?? ""));
  if (params.get("state") !== pending?.state)
    throw new Error("This sign-in was not started in this tab. Sign in again.");
  const code = params.get("code");
  if (!code)
    throw new Error(
      `The identity provider rejected the sign-in: ${params.get("error_description") ?? params.get("error") ?? "?"}`,
    );
  const { nonce, verifier } = pending;
  return postLogin(SIGN_IN_PATH, { code, nonce, verifier, redirect: redirectUri() });
}
