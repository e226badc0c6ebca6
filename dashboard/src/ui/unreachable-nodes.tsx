import { Notice } from "./notice";

/** A node whose part is missing from a response about the whole cluster. */
export interface NodeFailure {
  ID: string;
  Node: string;
  Reason: string;
}

/** Names the nodes that the server could not query. `consequence` is a sentence about what the page therefore lacks. */
export function UnreachableNodes({ nodes, consequence }: { nodes: readonly NodeFailure[]; consequence: string }) {
  const [first] = nodes;
  if (!first) return null;
  const subject =
    nodes.length === 1 ? `node ${first.Node}: ${first.Reason}` : `nodes ${nodes.map(({ Node }) => Node).join(", ")}`;
  return <Notice tone="warn">{`Cannot query ${subject}. ${consequence}`}</Notice>;
}
