/** API types and pure helpers for the cluster's registry. */
import type { Reference } from "../resources/consumers";

export interface Repository {
  name: string;
  tags: number;
  manifests: number;
  blobs: number;
  size: number;
}

export interface StorageNode {
  id: string;
  hostname: string;
  blobs: number;
  size: number;
  waiting: number;
}

export interface RegistryUsage {
  config: { Copies: number; Patience: number };
  repositories: Repository[];
  nodes: StorageNode[];
  blobs: number;
  size: number;
  idle: number;
  thin: number;
}

/** What a garbage collection removed. */
export interface GarbageCollectionResult {
  manifests: number;
  blobs: number;
  size: number;
}

export interface Tag {
  tag: string;
  digest: string;
  size: number;
  media_type: string;
  at: string | null;
}

/**
 * Splits `localhost:5000/team/app:1.0@sha256:…` into `team/app`, `1.0` and the digest. The host is dropped because the
 * cluster's registry can have any name.
 */
export function splitImageReference(image: string): [repository: string, tag: string, digest: string] {
  const [named = "", digest = ""] = image.split("@");
  const [first = "", ...rest] = named.split("/");
  const path = rest.length && (first.includes(":") || first === "localhost") ? rest.join("/") : named;
  const colon = path.lastIndexOf(":");
  return colon > path.lastIndexOf("/")
    ? [path.slice(0, colon), path.slice(colon + 1), digest]
    : [path, "latest", digest];
}

/** Selects the references to a tag or to its digest, one for each service or stack. */
export function referencesToTag(references: readonly Reference[], repository: string, tag: Tag): Reference[] {
  const matches = references.filter(({ Resource }) => {
    const [name, referencedTag, digest] = splitImageReference(Resource);
    return digest ? digest === tag.digest : name === repository && referencedTag === tag.tag;
  });
  return [...new Map(matches.map((reference) => [reference.ID, reference])).values()];
}

/** Describes the removal of an image that `dependents` need. As in `shoal registry rm`, a lost rollback is only a warning. */
export function describeImageLoss(dependents: readonly Reference[]): { text: string; harms: string[] } {
  const listNames = (references: Reference[]): string => [...new Set(references.map(({ Name }) => Name))].join(", ");
  const users = listNames(dependents.filter(({ Reason }) => Reason !== "rollback"));
  const rollbacks = listNames(dependents.filter(({ Reason }) => Reason === "rollback"));
  return {
    text: rollbacks ? `This image is needed to roll back ${rollbacks}.` : "This image is in use.",
    harms: users ? [`${users} will fail to start on nodes that have not pulled this image.`] : [],
  };
}
