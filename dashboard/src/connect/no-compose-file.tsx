import { Checkbox } from "../ui/checkbox";
import { nestLines, yamlString } from "../ui/compose-lines";
import { LinesToAdd } from "../ui/lines-to-add";
import type { FoundDockerfile, Project } from "./requests";

const SUBSTITUTE_PORTS = new Map([
  [80, 8080],
  [443, 8443],
]); // the proxy needs these ports for domains

function composeLines({ Directory, Port }: FoundDockerfile): string {
  const lines = [`build: ${Directory === "." ? "." : yamlString(`./${Directory}`)}`, "restart: always"];
  lines.push("env_file: [{ path: .env, required: false }]"); // otherwise, no variable would reach the service
  if (Port) lines.push(`ports: ["${SUBSTITUTE_PORTS.get(Port) ?? Port}:${Port}"]`);
  return nestLines(["services", "web"], lines);
}

interface Props {
  project: Project;
  /** The text of Compose files. */
  entered: string;
  onSelect: (composeFiles: string) => void;
}

/** Renders the ways forward if the settings select no compose file. */
export function NoComposeFile({ project: { FoundComposeFiles, Dockerfile }, entered, onSelect }: Props) {
  if (Dockerfile) {
    return (
      <section class="connect-section" aria-label="Compose file to commit">
        <p>
          The repository has a Dockerfile, but a stack needs a compose file. Commit these lines as compose.yaml in the
          repository's root, and continue.
        </p>
        <LinesToAdd text={composeLines(Dockerfile)} />
        {!Dockerfile.Port && (
          <p class="hint">The Dockerfile exposes no port. After the deploy, you can add a domain for the service.</p>
        )}
      </section>
    );
  }
  if (!FoundComposeFiles.length) return null;

  const selected = entered.split(":").filter((file) => FoundComposeFiles.includes(file));
  const select = (file: string, isSelected: boolean): void =>
    onSelect((isSelected ? [...selected, file] : selected.filter((other) => other !== file)).join(":"));
  return (
    <fieldset class="connect-found" aria-label="Found in the repository">
      <p>The repository has these compose files. Select those to deploy, starting with the base file.</p>
      {FoundComposeFiles.map((file) => (
        <Checkbox key={file} label={file} checked={selected.includes(file)} onChange={(is) => select(file, is)} />
      ))}
    </fieldset>
  );
}
