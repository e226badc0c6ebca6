/** Pure functions that format the findings of `shoal doctor` for display. */
import type { Tone } from "../ui/mark";

export interface Finding {
  level: string; // error, warning, unknown or repaired; the server sends the most severe first
  topic: string;
  text: string;
  next: string;
  node: string; // "" for the cluster
}

export interface Checkup {
  nodes: string[];
  findings: Finding[];
}

export interface Group extends Omit<Finding, "node"> {
  nodes: string[];
}

export const TONES: Record<string, Tone> = { error: "bad", warning: "warn", unknown: "off", repaired: "good" };

/** Merges identical findings from different nodes. */
export function grouped(findings: readonly Finding[]): Group[] {
  const same = new Map<string, Group>();
  for (const { node, ...finding } of findings) {
    const key = JSON.stringify([finding.level, finding.text, finding.next]);
    const known = same.get(key);
    if (!known) same.set(key, { ...finding, nodes: node ? [node] : [] });
    else if (node) known.nodes.push(node);
  }
  return [...same.values()];
}

/** Formats a node list as `node1, node2 and 7 more`. */
export function where(nodes: readonly string[], most = 4): string {
  if (!nodes.length) return "The cluster";
  const left = nodes.length - most;
  return nodes.slice(0, most).join(", ") + (left > 0 ? ` and ${left} more` : "");
}
