/** Pure functions that format the findings of `shoal doctor` for display. */
import type { Tone } from "../ui/status";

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

export interface FindingGroup extends Omit<Finding, "node"> {
  nodes: string[];
}

export const LEVEL_TONES: Record<string, Tone> = { error: "bad", warning: "warn", unknown: "off", repaired: "good" };

/** Merges identical findings from different nodes. */
export function groupFindings(findings: readonly Finding[]): FindingGroup[] {
  const groups = new Map<string, FindingGroup>();
  for (const { node, ...finding } of findings) {
    const key = JSON.stringify([finding.level, finding.text, finding.next]);
    const group = groups.get(key);
    if (!group) groups.set(key, { ...finding, nodes: node ? [node] : [] });
    else if (node) group.nodes.push(node);
  }
  return [...groups.values()];
}

/** Formats a node list as `node1, node2 and 7 more`. */
export function formatNodeList(nodes: readonly string[], maxNames = 4): string {
  if (!nodes.length) return "Cluster";
  const omitted = nodes.length - maxNames;
  return nodes.slice(0, maxNames).join(", ") + (omitted > 0 ? ` and ${omitted} more` : "");
}
