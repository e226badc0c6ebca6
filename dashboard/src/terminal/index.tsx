import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import { onAccessLost } from "../access";
import { connection, isTaskRunning, services, tasks } from "../live";
import { type PageProps, pageUrl, replaceUrl } from "../router";
import { commandCodec } from "../services/codecs";
import type { Task } from "../state";
import { EmptyState } from "../ui/empty-state";
import { PageHeader } from "../ui/page-header";
import { Icon } from "../ui/icon";
import { Status } from "../ui/status";
import { TaskSelector } from "../ui/task-selector";
import { toast } from "../ui/toast";
import { TerminalSession } from "./session";
import "./terminal.css";

const DEFAULT_SHELL_SCRIPT = "command -v bash >/dev/null 2>&1 && exec bash; exec sh";
const SHELLS = ["bash", "sh", "ash", "zsh"];
const CUSTOM_COMMAND = "other";

/** Sessions are module state so that they survive navigation to other pages. */
const sessions = signal<TerminalSession[]>([]);
const activeSession = signal<TerminalSession | null>(null);

/** Splits a custom command as a shell does. Throws if a quote is not closed. */
function buildCommand(shell: string, customCommand: string): string[] {
  if (shell === CUSTOM_COMMAND) return commandCodec.parse(customCommand, undefined) ?? [];
  return shell ? [shell] : ["sh", "-c", DEFAULT_SHELL_SCRIPT];
}

function openTaskTerminal(task: Task, command: string[]): void {
  const service = services.peek().get(task.service)?.name ?? task.service;
  openTerminal(task.slot ? `${service}.${task.slot}` : service, task.container, command);
}

function openTerminal(title: string, container: string, command: string[]): void {
  const releaseFocus = (): void => document.querySelector<HTMLElement>(".terminal-tabs [aria-current]")?.focus();
  const session = new TerminalSession(title, container, command, releaseFocus);
  sessions.value = [...sessions.value, session];
  activeSession.value = session;
}

function close(session: TerminalSession): void {
  session.close();
  sessions.value = sessions.value.filter((other) => other !== session);
  if (activeSession.value === session) activeSession.value = sessions.value.at(-1) ?? null;
}

onAccessLost(() => sessions.value.forEach(close));

/** Runs shells in containers. `?task=ID` or `?container=ID&name=NAME` opens one immediately. */
export default function TerminalPage({ query }: PageProps) {
  const requestedTask = tasks.value.get(query.get("task") ?? "");
  const [service, setService] = useState(query.get("service") ?? "");
  const [task, setTask] = useState("");
  const [shell, setShell] = useState("");
  const [customCommand, setCustomCommand] = useState("");
  useEffect(() => {
    if (!requestedTask) return;
    setService(requestedTask.service);
    setTask(requestedTask.id);
    replaceUrl(pageUrl("terminal")); // a reload must not start another shell
    openTaskTerminal(requestedTask, ["sh", "-c", DEFAULT_SHELL_SCRIPT]);
  }, [requestedTask?.id]);
  const container = query.get("container");
  useEffect(() => {
    if (!container) return;
    replaceUrl(pageUrl("terminal"));
    openTerminal(query.get("name") ?? container, container, ["sh", "-c", DEFAULT_SHELL_SCRIPT]);
  }, [container]);

  const start = (event: Event): void => {
    event.preventDefault();
    const selected =
      tasks.value.get(task) ??
      [...tasks.value.values()].find((candidate) => hasRunningContainer(candidate) && candidate.service === service);
    if (!selected) return toast("This service has no running tasks.", true);
    try {
      openTaskTerminal(selected, buildCommand(shell, customCommand));
    } catch (error) {
      toast((error as Error).message, true);
    }
  };
  return (
    <div class="terminal">
      <PageHeader title="Terminal">
        <form class="actions" onSubmit={start}>
          <TaskSelector
            service={service}
            task={task}
            allTasksLabel="Any task"
            runningOnly
            onSelect={(service, task) => {
              setService(service);
              setTask(task);
            }}
          />
          <select aria-label="Shell" value={shell} onChange={(event) => setShell(event.currentTarget.value)}>
            <option value="">bash or sh</option>
            {SHELLS.map((name) => (
              <option key={name}>{name}</option>
            ))}
            <option value={CUSTOM_COMMAND}>Custom command…</option>
          </select>
          {shell === CUSTOM_COMMAND && (
            <input
              aria-label="Command"
              placeholder="python3 -i"
              autocapitalize="off"
              autoCorrect="off"
              spellcheck={false}
              value={customCommand}
              onInput={(event) => setCustomCommand(event.currentTarget.value)}
            />
          )}
          <button class="primary" disabled={!service || (shell === CUSTOM_COMMAND && !customCommand.trim())}>
            Open
          </button>
        </form>
      </PageHeader>
      {activeSession.value ? (
        <Screen session={activeSession.value} />
      ) : query.get("task") && connection.value.state === "waiting" ? null : (
        <EmptyState title={query.get("task") ? "Task not found" : "No terminal is open"}>
          Select a service to open a shell in one of its containers.
        </EmptyState>
      )}
    </div>
  );
}

const hasRunningContainer = (task: Task): boolean => isTaskRunning(task) && task.container !== "";

function Screen({ session }: { session: TerminalSession }) {
  const host = useRef<HTMLDivElement>(null);
  useEffect(() => {
    session.show(host.current!);
    const observer = new ResizeObserver(() => session.measure());
    observer.observe(host.current!);
    return () => {
      observer.disconnect();
      session.element.remove();
    };
  }, [session]);
  const tabs = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const activeTab = tabs.current?.querySelector("span:has([aria-current])");
    activeTab?.scrollIntoView({ block: "nearest", inline: "nearest" });
  }, [session]);
  const state = session.state.value;
  return (
    <>
      <div class="terminal-bar">
        <div ref={tabs} class="terminal-tabs">
          {sessions.value.map((tab) => (
            <span key={tab.element}>
              <button
                class="quiet"
                aria-current={tab === session ? "true" : undefined}
                onClick={() => (activeSession.value = tab)}
              >
                {tab.title}
              </button>
              <button class="quiet" aria-label={`Close terminal ${tab.title}`} onClick={() => close(tab)}>
                <Icon name="close" size={14} />
              </button>
            </span>
          ))}
        </div>
        <div class="actions">
          <button class="quiet" onClick={() => void copy(session)}>
            Copy
          </button>
          <button class="quiet" onClick={() => void paste(session)}>
            Paste
          </button>
        </div>
      </div>
      <div ref={host} class="terminal-host" />
      <p class="terminal-state" role="status">
        {state === "starting" ? (
          <Status tone="busy">Opening…</Status>
        ) : state === "open" ? (
          <span class="hint">Press Ctrl+F6 to move focus out of the terminal.</span>
        ) : (
          <Status tone={state.failed ? "bad" : "off"}>{state.message}</Status>
        )}
      </p>
    </>
  );
}

async function copy(session: TerminalSession): Promise<void> {
  const text = session.selection();
  if (!text) toast("Select text in the terminal first.");
  else await navigator.clipboard.writeText(text).then(() => toast("Copied."), reportClipboardDenied);
}

async function paste(session: TerminalSession): Promise<void> {
  await navigator.clipboard.readText().then((text) => session.paste(text), reportClipboardDenied);
}

const reportClipboardDenied = (): void =>
  toast("The browser denied clipboard access. Use Ctrl+C and Ctrl+V instead.", true);
