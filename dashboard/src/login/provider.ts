/**
 * Login through the cluster's OpenID Connect provider. The browser is redirected to the provider and returns with a
 * code, which the server exchanges. The state, nonce and PKCE verifier that bind the response to the request are stored
 * in this tab.
 */
import { get, send } from "../api";
import { replace } from "../router";

export interface Provider {
  address: string; // "" if no provider is configured
  name: string;
}

interface Begun {
  state: string;
  nonce: string;
  verifier: string;
  place: string; // URL fragment to restore after login
}

const PATH = "/shoal/v1/sign-in";
const NAME = "shoal.sign-in";
const redirect = (): string => location.origin + location.pathname;

const base64 = (bytes: Uint8Array): string =>
  btoa(String.fromCharCode(...bytes))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
const random = (): string => base64(crypto.getRandomValues(new Uint8Array(48)));

export const provider = (): Promise<Provider> => get<Provider>(PATH);

/** Redirects the browser to the provider. */
export async function leave({ address }: Provider): Promise<void> {
  const begun: Begun = { state: random(), nonce: random(), verifier: random(), place: location.hash };
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(begun.verifier));
  sessionStorage.setItem(NAME, JSON.stringify(begun));
  const target = new URL(address);
  target.searchParams.set("redirect_uri", redirect());
  target.searchParams.set("state", begun.state);
  target.searchParams.set("nonce", begun.nonce);
  target.searchParams.set("code_challenge", base64(new Uint8Array(digest)));
  target.searchParams.set("code_challenge_method", "S256");
  location.assign(target);
}

/** Completes the login and returns the session token if the provider has just redirected back. Otherwise returns "". */
export async function comeBack(): Promise<string> {
  const given = new URLSearchParams(location.search);
  if (!given.has("state")) return "";
  const begun = JSON.parse(sessionStorage.getItem(NAME) ?? "null") as Begun | null;
  sessionStorage.removeItem(NAME);
  replace(location.pathname + (begun?.place ?? ""));
  if (given.get("state") !== begun?.state) throw new Error("This sign-in did not begin in this tab. Begin again.");
  const code = given.get("code");
  if (!code) throw new Error(`The provider refuses: ${given.get("error_description") ?? given.get("error") ?? "?"}`);
  const { nonce, verifier } = begun;
  return (await send<{ token: string }>("POST", PATH, { code, nonce, verifier, redirect: redirect() })).token;
}
