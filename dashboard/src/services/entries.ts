/** Pure codecs for the lists in a service spec, one entry per line, in the syntax of `docker` and compose files. */

/** Maps object IDs to names. */
export interface ObjectNames {
  networks: ReadonlyMap<string, string>;
  secrets: ReadonlyMap<string, string>;
  configs: ReadonlyMap<string, string>;
}

type EntryCodec<T> = [show: (nullable: T) => string, read: (line: string) => T];

function idByName(names: ReadonlyMap<string, string>, targetName: string, kind: string): string {
  const match = [...names].find(([, name]) => name === targetName);
  if (!match) throw new Error(`Unknown ${kind} "${targetName}".`);
  return match[0];
}

interface Mount {
  Type?: string;
  Source?: string;
  Target: string;
  ReadOnly?: boolean;
}

export const mountEntry = {
  format: ({ Type = "volume", Source, Target, ReadOnly }: Mount): string => {
    const kind = Type === "volume" || Type === "bind" ? [] : [Type];
    return [...kind, ...(Source ? [Source] : []), Target, ...(ReadOnly ? ["ro"] : [])].join(":");
  },
  parse: (line: string): Mount => {
    const [, tmpfs, source, target, mode] = /^(tmpfs:)?(?:([^:]+):)?(\/[^:]*)(?::(ro|rw))?$/.exec(line) ?? [];
    if (!target || (tmpfs && source))
      throw new Error(`Invalid mount "${line}". Use VOLUME:/CONTAINER_PATH or /HOST_PATH:/CONTAINER_PATH.`);
    const Type = tmpfs ? "tmpfs" : source?.startsWith("/") ? "bind" : "volume";
    return { Type, Target: target, ...(source && { Source: source }), ...(mode === "ro" && { ReadOnly: true }) };
  },
};

interface Port {
  Protocol?: string;
  TargetPort: number;
  PublishedPort?: number;
  PublishMode?: string;
}

export const portEntry = {
  format: ({ Protocol = "tcp", TargetPort, PublishedPort, PublishMode }: Port): string =>
    `${PublishedPort ? `${PublishedPort}:` : ""}${TargetPort}/${Protocol}${PublishMode === "host" ? " host" : ""}`,
  parse: (line: string): Port => {
    const [, published, target, protocol = "tcp", host] =
      /^(?:(\d+):)?(\d+)(?:\/(tcp|udp|sctp))?( host)?$/.exec(line) ?? [];
    if (!target) throw new Error(`Invalid port "${line}". Use PUBLISHED:TARGET, such as 80:8080 or 53:53/udp.`);
    const result = { Protocol: protocol, TargetPort: Number(target), PublishMode: host ? "host" : "ingress" };
    return published ? { ...result, PublishedPort: Number(published) } : result;
  },
};

export const networkEntry = ({ networks }: ObjectNames): EntryCodec<{ Target: string }> => [
  ({ Target }) => networks.get(Target) ?? Target,
  (line) => ({ Target: idByName(networks, line, "network") }),
];

interface FileTarget {
  Name: string;
  UID: string;
  GID: string;
  Mode: number;
}

const fileTarget = (Name: string): FileTarget => ({ Name, UID: "0", GID: "0", Mode: 0o444 });
const formatReference = (name: string, target: string | undefined, defaultTarget: string): string =>
  target === undefined || target === defaultTarget ? name : `${name}:${target}`;

export const secretEntry = ({
  secrets,
}: ObjectNames): EntryCodec<{ SecretID: string; SecretName: string; File?: FileTarget }> => [
  ({ SecretName, File }) => formatReference(SecretName, File?.Name, SecretName),
  (line) => {
    const [name = "", target = name] = line.split(/:(.*)/);
    return { SecretID: idByName(secrets, name, "secret"), SecretName: name, File: fileTarget(target) };
  },
];

export const configEntry = ({
  configs,
}: ObjectNames): EntryCodec<{ ConfigID: string; ConfigName: string; File?: FileTarget }> => [
  ({ ConfigName, File }) => formatReference(ConfigName, File?.Name, `/${ConfigName}`),
  (line) => {
    const [name = "", target = `/${name}`] = line.split(/:(.*)/);
    return { ConfigID: idByName(configs, name, "config"), ConfigName: name, File: fileTarget(target) };
  },
];
