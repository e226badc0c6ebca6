/** API types and pure status helpers for the volumes of all nodes, as the managers report them. */
import type { Tone } from "../ui/mark";
import { count } from "../ui/units";

export interface Copy {
  Node: string;
  State: string; // state of the node
  Taken: string | null; // null while the first snapshot is being replicated
}

/** The fields after `Services` are present only for cluster-managed volumes, which have a primary (`Home`). */
export interface Volume {
  Name: string;
  Home: string; // name of the primary node
  Nodes: { Name: string; State: string }[];
  Services: string[];
  HomeID?: string; // node names are not unique
  Size?: number;
  Wanted?: number; // desired number of replicas
  Copies?: Copy[];
  Aside?: { Node: string; Name: string }[];
  Moving?: string;
  Closed?: boolean;
  Note?: string;
  Trouble?: string;
  BackedUp?: string | null;
  Target?: string; // target of its backup plan
}

/** Returns the entry for a volume that only this node knows about so far. */
export const local = (Name: string, node: string): Volume => ({
  Name,
  Home: "",
  Nodes: [{ Name: node, State: "ready" }],
  Services: [],
});

/** Returns the cluster's volumes plus the local volumes that the managers do not know about. */
export function merged(cluster: readonly Volume[], here: readonly string[], node: string): Volume[] {
  const known = new Set(cluster.map(({ Name }) => Name));
  return [...cluster, ...here.filter((name) => !known.has(name)).map((name) => local(name, node))];
}

export const seconds = (time: string): number => Date.parse(time) / 1000;

/** Returns the time of the newest replica's snapshot, in Unix seconds. */
export function newest({ Copies = [] }: Volume): number | undefined {
  const times = Copies.flatMap(({ Taken }) => (Taken ? [seconds(Taken)] : []));
  return times.length ? Math.max(...times) : undefined;
}

export interface Judged {
  tone: Tone;
  word: string;
  why: string;
}

/** Returns the volume's status. The most important condition takes precedence. */
export function judged(volume: Volume): Judged {
  const { Home, Nodes, Wanted = 0, Copies = [], Aside = [], Moving, Closed, Note, Trouble } = volume;
  const home = Nodes.find(({ Name }) => Name === Home);
  const there = Copies.filter(({ Taken }) => Taken).length;
  if (home && home.State !== "ready") return { tone: "bad", word: "away", why: `its node ${Home} is ${home.State}` };
  if (Moving) {
    const why = Closed ? "its services wait for the rest" : Trouble || "its services run meanwhile";
    return { tone: "busy", word: `moves to ${Moving}`, why };
  }
  if (Trouble || Note) return { tone: "warn", word: "troubled", why: Trouble || Note || "" };
  if (there < Wanted)
    return { tone: "busy", word: "being copied", why: `${there} of ${count(Wanted, "copy", "copies")}` };
  if (Aside.length) {
    const names = Aside.map(({ Name, Node }) => `${Name} on ${Node}`).join(", ");
    return { tone: "warn", word: "set aside", why: `data of an earlier home: ${names}` };
  }
  return { tone: "good", word: Wanted ? "copied" : "there", why: "" };
}
