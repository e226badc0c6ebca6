/** Requests for standalone containers, on this node and on nodes that allow access from manager nodes. */
import { ApiError, getJson } from "../api";
import { session } from "../session";
import { isStandalone, containerName } from "../resources/consumers";
import type { Tone } from "../ui/status";

interface ContainerSummary {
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

export const STATE_TONES: Record<string, Tone> = {
  running: "good",
  restarting: "busy",
  paused: "off",
  created: "off",
  dead: "bad",
};

export function containerTone({ state, status }: Container): Tone {
  if (status.includes("(unhealthy)")) return "warn";
  return STATE_TONES[state] ?? (/Exited \((0|137|143)\)/.test(status) ? "off" : "bad");
}

function toContainer(summary: ContainerSummary): Container {
  const ports = (summary.Ports ?? []).map(({ PrivatePort, PublicPort, Type }) =>
    PublicPort ? `${PublicPort}:${PrivatePort}/${Type}` : `${PrivatePort}/${Type}`,
  );
  return {
    id: summary.Id,
    name: containerName(summary),
    image: summary.Image,
    state: summary.State,
    status: summary.Status,
    created: summary.Created,
    project: summary.Labels?.["com.docker.compose.project"] ?? "",
    ports: [...new Set(ports)],
    node: summary.Node || (session.peek()?.server ?? ""),
  };
}

/** Lists containers. `warnings` holds one message for each node that could not be queried. */
export async function listContainers(): Promise<{ containers: Container[]; warnings: string[] }> {
  const local = await getJson<ContainerSummary[]>("/containers/json?all=1");
  const remote = await getJson<{ Containers: ContainerSummary[]; Warnings: string[] }>(
    "/shoal/v1/containers?all=1",
  ).catch((error: unknown) => {
    if (!(error instanceof ApiError && error.status)) throw error;
    return { Containers: [], Warnings: [`Only this node's containers are listed: ${error.message}`] };
  });
  const byId = new Map([...remote.Containers, ...local].map((summary) => [summary.Id, summary]));
  const nodes = new Map(remote.Containers.map(({ Id, Node }) => [Id, Node]));
  const containers = [...byId.values()]
    .filter(isStandalone)
    .map((summary) => toContainer({ ...summary, Node: nodes.get(summary.Id) ?? "" }));
  return { containers, warnings: remote.Warnings };
}
