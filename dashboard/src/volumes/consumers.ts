/** Lists what needs a volume, from the server's references and the containers that the nodes report. */
import { type Reference, referenceConsumer } from "../resources/consumers";
import type { Consumer } from "../ui/consumer-list";
import type { NodeFailure } from "../ui/unreachable-nodes";
import { pageUrl } from "../url";
import type { MountingContainer, Volume } from "./cluster";

/** Returns the nodes that have the volume but did not respond. */
export function findSilentNodes({ Nodes, HomeID }: Volume, unreachable: readonly NodeFailure[]): NodeFailure[] {
  return unreachable.filter(({ ID }) => ID === HomeID || Nodes.some((node) => node.ID === ID));
}

function containerConsumer({ Name, Node, Service, ServiceID }: MountingContainer, isAnonymous: boolean): Consumer {
  if (!Service) return { name: `${Name || "a container"} on ${Node}` };
  // No spec names an anonymous volume. For any other, a service without a reference no longer mounts it.
  if (isAnonymous) return { name: Service, href: pageUrl("services", ServiceID) };
  const warning = `The volume is deleted only after container ${Name} on ${Node} has been removed.`;
  return { name: `${Service} (former task)`, isIdle: true, warning };
}

/** Returns null if nothing is known to need the volume, but a node that has it did not respond. */
export function listVolumeConsumers(
  volume: Volume,
  references: readonly Reference[],
  unreachable: readonly NodeFailure[],
): Consumer[] | null {
  const own = references.filter(({ Resource }) => Resource === volume.Name);
  const containers = (volume.Containers ?? []).filter(({ ServiceID }) => !own.some(({ ID }) => ID === ServiceID));
  const found = [
    ...own.map(referenceConsumer),
    ...containers.map((container) => containerConsumer(container, Boolean(volume.Anonymous || volume.Services.length))),
  ];
  const consumers = found.filter(({ name }, index) => index === found.findIndex((other) => other.name === name));
  return consumers.length || !findSilentNodes(volume, unreachable).length ? consumers : null;
}
