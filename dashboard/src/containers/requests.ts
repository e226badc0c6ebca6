/** Requests for standalone containers, on this node and on nodes that allow access from manager nodes. */
import { ApiError, get } from "../api";
import { session } from "../session";
import { isOwn, nameOf } from "../things/users";
import type { Tone } from "../ui/mark";

interface Told {
  Id: string;
  Names: string[];
  Image: string;
  State: string;
  Status: string;
  Created: number;
  Labels?: Record<string, string>;
  Ports?: { PrivatePort: number; PublicPort?: number; Type: string }[];
  Node?: string;
}

export interface Container {
  id: string;
  name: string;
  image: string;
  state: string;
  status: string; // "Up 3 minutes (healthy)"
  created: number;
  project: string; // Docker Compose project
  ports: string[];
  node: string;
}

export const TONES: Record<string, Tone> = {
  running: "good",
  restarting: "busy",
  paused: "off",
  created: "off",
  dead: "bad",
};

export function toneOf({ state, status }: Container): Tone {
  if (status.includes("(unhealthy)")) return "warn";
  return TONES[state] ?? (/Exited \((0|137|143)\)/.test(status) ? "off" : "bad");
}

function read(one: Told): Container {
  const ports = (one.Ports ?? []).map(({ PrivatePort, PublicPort, Type }) =>
    PublicPort ? `${PublicPort}:${PrivatePort}/${Type}` : `${PrivatePort}/${Type}`,
  );
  return {
    id: one.Id,
    name: nameOf(one),
    image: one.Image,
    state: one.State,
    status: one.Status,
    created: one.Created,
    project: one.Labels?.["com.docker.compose.project"] ?? "",
    ports: [...new Set(ports)],
    node: one.Node || (session.peek()?.server ?? ""),
  };
}

/** Lists containers. `missing` holds one message for each node that could not be queried. */
export async function containers(): Promise<{ found: Container[]; missing: string[] }> {
  const own = await get<Told[]>("/containers/json?all=1");
  const others = await get<{ Containers: Told[]; Warnings: string[] }>("/shoal/v1/containers?all=1").catch(
    (error: unknown) => {
      if (error instanceof ApiError && error.status) return { Containers: [], Warnings: [] }; // not a manager node
      throw error;
    },
  );
  const all = new Map([...others.Containers, ...own].map((one) => [one.Id, one]));
  const nodes = new Map(others.Containers.map(({ Id, Node }) => [Id, Node]));
  const found = [...all.values()].filter(isOwn).map((one) => read({ ...one, Node: nodes.get(one.Id) ?? "" }));
  return { found, missing: others.Warnings };
}
