import { getJson } from "../api";

export const USERS_PATH = "/shoal/v1/cluster/users";
export const REMOTE_ACCESS_PATH = "/shoal/v1/cluster/api";

export interface UserSpec {
  Name: string;
  Role: string;
  Stacks: string[];
  Web: string[];
}

export interface User {
  ID: string;
  Spec: UserSpec;
  Issuer?: string; // set for a user of single sign-on
  TokenUntil?: string;
  NamedTokens?: string[];
  CertificateUntil?: string;
  CertificateState?: "valid" | "invalid" | "unknown";
}

export interface IssuedToken {
  Token: string;
  Until: string;
}

export interface ManagerListener {
  ID: string;
  Name: string;
  Host: string;
  State: "disabled" | "starting" | "listening" | "failed" | "unknown";
  Reason: string;
}

export interface RemoteAccess {
  IsEnabled: boolean;
  Port: number;
  Managers: ManagerListener[];
  ConnectCommands?: string;
}

/** Fetches the state of the TCP API and, for a user, the commands that connect a client. */
export async function fetchRemoteAccess(user: string): Promise<RemoteAccess> {
  return getJson<RemoteAccess>(`${REMOTE_ACCESS_PATH}?${new URLSearchParams({ user })}`);
}
