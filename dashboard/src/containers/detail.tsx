import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { navigate, pageUrl } from "../router";
import { canCall } from "../session";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { PropertyList } from "../ui/property-list";
import { PageHeader } from "../ui/page-header";
import { useFetch } from "../ui/data-hooks";
import { Status } from "../ui/status";
import { RelativeTime } from "../ui/time";
import { runWithToast } from "../ui/toast";
import { commandCodec } from "../services/codecs";
import { type Container, containerTone } from "./requests";
import { Checkbox } from "../ui/checkbox";
import { maskSettings } from "../variables/masking";

interface ContainerDetails {
  Config: { Entrypoint?: string[] | null; Cmd?: string[] | null; Env?: string[] | null };
  Mounts: { Type: string; Name?: string; Source: string; Destination: string; RW: boolean }[];
  HostConfig: { RestartPolicy?: { Name: string } };
  NetworkSettings: { Networks?: Record<string, { IPAddress?: string }> };
}

const PAST_TENSE = { start: "Started", stop: "Stopped", restart: "Restarted" };

function Actions({ container: { id, name, state }, reload }: { container: Container; reload: () => Promise<void> }) {
  const isRunning = state === "running";
  const actionHandler = (action: keyof typeof PAST_TENSE) => async () => {
    await runWithToast(() => sendJson("POST", `/containers/${id}/${action}`), `${PAST_TENSE[action]} ${name}.`);
    await reload();
  };
  const remove = async (): Promise<void> => {
    const text = `${isRunning ? "The container will be stopped. " : ""}Data that is not stored in a volume will be lost.`;
    if (!(await askConfirmation({ title: `Remove ${name}?`, text, action: "Remove", danger: true }))) return;
    if (await runWithToast(() => sendJson("DELETE", `/containers/${id}?force=1`), `Removed ${name}.`))
      navigate(pageUrl("containers"));
    await reload();
  };
  const button = (action: keyof typeof PAST_TENSE, title: string) =>
    canCall(`POST /containers/{id}/${action}`) && <ActionButton onClick={actionHandler(action)}>{title}</ActionButton>;
  return (
    <>
      <a class="button" href={pageUrl("logs", { container: id })}>
        Logs
      </a>
      {isRunning && canCall("POST /containers/{id}/exec") && (
        <a class="button" href={pageUrl("terminal", { container: id, name })}>
          Terminal
        </a>
      )}
      {isRunning ? button("stop", "Stop") : button("start", "Start")}
      {isRunning && button("restart", "Restart")}
      {canCall("DELETE /containers/{id}") && (
        <ActionButton class="destructive" onClick={remove}>
          Remove
        </ActionButton>
      )}
    </>
  );
}

export function ContainerDetail({ container, reload }: { container: Container; reload: () => Promise<void> }) {
  const [inspected, error] = useFetch<ContainerDetails>(`/containers/${container.id}/json`);
  const [showsValues, setShowsValues] = useState(false);
  const details = showsValues ? inspected : inspected && { ...inspected, Config: maskSettings(inspected.Config) };
  const renderLines = (lines: readonly string[] | null | undefined) =>
    Boolean(lines?.length) && <pre>{lines!.join("\n")}</pre>;
  return (
    <>
      <PageHeader
        title={container.name}
        breadcrumbs={[{ title: "Containers", href: pageUrl("containers") }]}
        note={<Status tone={containerTone(container)}>{container.status || container.state}</Status>}
      >
        <Checkbox label="Show values" checked={showsValues} onChange={setShowsValues} />
        <Actions container={container} reload={reload} />
      </PageHeader>
      <PropertyList
        items={[
          ["Image", <span class="mono">{container.image}</span>],
          ["Node", container.node],
          ["Compose project", container.project],
          ["Ports", container.ports.join(", ")],
          ["Created", <RelativeTime at={container.created} />],
          ["Restart policy", details?.HostConfig.RestartPolicy?.Name],
          ["ID", <span class="mono">{container.id.slice(0, 12)}</span>],
        ]}
      />
      {error && <p class="error-text">{error}</p>}
      {details && (
        <PropertyList
          items={[
            [
              "Command",
              renderLines([commandCodec.format([...(details.Config.Entrypoint ?? []), ...(details.Config.Cmd ?? [])])]),
            ],
            ["Environment", renderLines(details.Config.Env)],
            [
              "Mounts",
              renderLines(
                details.Mounts.map(
                  (mount) => `${mount.Name ?? mount.Source}:${mount.Destination}${mount.RW ? "" : ":ro"}`,
                ),
              ),
            ],
            [
              "Networks",
              renderLines(
                Object.entries(details.NetworkSettings.Networks ?? {}).map(([name, { IPAddress }]) =>
                  [name, IPAddress].filter(Boolean).join(" "),
                ),
              ),
            ],
          ]}
        />
      )}
    </>
  );
}
