/** API types and pure helpers for notification receivers. */
import type { Health } from "../health";
import { shellCommand } from "../ui/shell";

export const RECEIVERS_PATH = "/shoal/v1/cluster/receivers";
export const TOPICS = [
  "services",
  "nodes",
  "quorum",
  "certificates",
  "disk",
  "web",
  "backups",
  "updates",
  "accounts",
  "losses",
  "replication",
  "deploys",
  "load",
  "images",
  "deployed",
] as const;

/** Returns the name that the command line has for a topic of the API. */
export const topicName = (topic: string): string => (topic === "accounts" ? "credentials" : topic);

const DEPLOY_TOPIC_LABELS: Record<string, string> = { deploys: "failed deploys", deployed: "successful deploys" };

export const topicLabel = (topic: string): string => DEPLOY_TOPIC_LABELS[topic] ?? topicName(topic);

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
  LastSuccessAt?: string;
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

/** Returns the command for a request. It reads the URL and the password from files, because both are secrets. */
export function addReceiverCommand(request: ReceiverRequest): string {
  const words = ["shoal", "notify", "add", request.Name || "NAME", "-"];
  if (request.Form) words.push("--as", request.Form);
  if (request.From) words.push("--from", request.From);
  for (const mailbox of request.To) words.push("--to", mailbox);
  for (const topic of request.Topics) words.push("--only", topicName(topic));
  for (const stack of request.Stacks) words.push("--stack", stack);
  if (request.Password) words.push("--password-file", "password.txt");
  return `${shellCommand(words)} < url.txt`;
}

export function deliveryHealth({ Spec, Trouble, LastSuccessAt }: Receiver): Health {
  if (Trouble) return { tone: "bad", label: "failing", reason: Trouble };
  // A heartbeat receiver is called every minute, and only its failures are recorded.
  if (LastSuccessAt || Spec.Form === "heartbeat") return { tone: "good", label: "healthy", reason: "" };
  return { tone: "off", label: "untested", reason: "" };
}

export function describeSubscription({ Spec }: Receiver): string {
  if (Spec.Form === "heartbeat") return "heartbeat every minute";
  return [...Spec.Topics.map(topicLabel), ...Spec.Stacks].join(", ") || "all alerts";
}
