/** API types and pure helpers for notification receivers. */
import type { Health } from "../health";

export const RECEIVERS_PATH = "/shoal/v1/cluster/receivers";
export const TOPICS = ["services", "nodes", "quorum", "certificates", "disk", "web"] as const;

export interface Alert {
  Topic: string;
  About?: string;
  Text: string;
}

export interface Receiver {
  ID: string;
  Spec: { Name: string; Form: string; Topics: string[]; Stacks: string[] };
  Server: string;
  Trouble: string;
  FailingSince?: string;
  Faults: Alert[];
}

export interface ReceiverRequest {
  Name: string;
  Address: string;
  Form: string;
  Password: string;
  From: string;
  To: string[];
  Topics: string[];
  Stacks: string[];
}

export const isSmtpUrl = (address: string): boolean => /^smtps?:/i.test(address.trim());

/** Splits text at commas and whitespace. */
export const splitList = (text: string): string[] => text.split(/[\s,]+/).filter(Boolean);

export function deliveryHealth({ Trouble }: Receiver): Health {
  return Trouble ? { tone: "bad", label: "failing", reason: Trouble } : { tone: "good", label: "healthy", reason: "" };
}
