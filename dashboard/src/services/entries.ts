/** Pure codecs for the lists in a service spec, one entry per line, in the syntax of `docker` and compose files. */

/** Maps object IDs to names. */
export interface Names {
  networks: ReadonlyMap<string, string>;
  secrets: ReadonlyMap<string, string>;
  configs: ReadonlyMap<string, string>;
}

type Entry<T> = [show: (one: T) => string, read: (line: string) => T];

function idOf(names: ReadonlyMap<string, string>, wanted: string, kind: string): string {
  const found = [...names].find(([, name]) => name === wanted);
  if (!found) throw new Error(`There is no ${kind} ${wanted}.`);
  return found[0];
}

interface Mount {
  Type?: string;
  Source?: string;
  Target: string;
  ReadOnly?: boolean;
}

export const mount = {
  show: ({ Type = "volume", Source, Target, ReadOnly }: Mount): string => {
    const kind = Type === "volume" || Type === "bind" ? [] : [Type];
    return [...kind, ...(Source ? [Source] : []), Target, ...(ReadOnly ? ["ro"] : [])].join(":");
  },
  read: (line: string): Mount => {
    const [, tmpfs, source, target, mode] = /^(tmpfs:)?(?:([^:]+):)?(\/[^:]*)(?::(ro|rw))?$/.exec(line) ?? [];
    if (!target || (tmpfs && source))
      throw new Error(`${line} is no volume: write NAME:/FOLDER or /FOLDER/OF/NODE:/FOLDER.`);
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

export const port = {
  show: ({ Protocol = "tcp", TargetPort, PublishedPort, PublishMode }: Port): string =>
    `${PublishedPort ? `${PublishedPort}:` : ""}${TargetPort}/${Protocol}${PublishMode === "host" ? " host" : ""}`,
  read: (line: string): Port => {
    const [, published, target, protocol = "tcp", host] =
      /^(?:(\d+):)?(\d+)(?:\/(tcp|udp|sctp))?( host)?$/.exec(line) ?? [];
    if (!target) throw new Error(`${line} is no port: write PUBLISHED:CONTAINER, as 80:8080 or 53:53/udp.`);
    const found = { Protocol: protocol, TargetPort: Number(target), PublishMode: host ? "host" : "ingress" };
    return published ? { ...found, PublishedPort: Number(published) } : found;
  },
};

export const network = ({ networks }: Names): Entry<{ Target: string }> => [
  ({ Target }) => networks.get(Target) ?? Target,
  (line) => ({ Target: idOf(networks, line, "network") }),
];

interface File {
  Name: string;
  UID: string;
  GID: string;
  Mode: number;
}

const file = (Name: string): File => ({ Name, UID: "0", GID: "0", Mode: 0o444 });
const both = (name: string, place: string | undefined, usual: string): string =>
  place === undefined || place === usual ? name : `${name}:${place}`;

export const secret = ({ secrets }: Names): Entry<{ SecretID: string; SecretName: string; File?: File }> => [
  ({ SecretName, File }) => both(SecretName, File?.Name, SecretName),
  (line) => {
    const [name = "", place = name] = line.split(/:(.*)/);
    return { SecretID: idOf(secrets, name, "secret"), SecretName: name, File: file(place) };
  },
];

export const config = ({ configs }: Names): Entry<{ ConfigID: string; ConfigName: string; File?: File }> => [
  ({ ConfigName, File }) => both(ConfigName, File?.Name, `/${ConfigName}`),
  (line) => {
    const [name = "", place = `/${name}`] = line.split(/:(.*)/);
    return { ConfigID: idOf(configs, name, "config"), ConfigName: name, File: file(place) };
  },
];
