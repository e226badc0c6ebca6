import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import { connection, services, tasks } from "../live";
import type { PageProps } from "../pages";
import { link, replace } from "../router";
import type { Task } from "../state";
import { Empty } from "../ui/empty";
import { Head } from "../ui/head";
import { Icon } from "../ui/icon";
import { Mark } from "../ui/mark";
import { Pick } from "../ui/pick";
import { toast } from "../ui/toast";
import { Session } from "./session";
import "./terminal.css";

const BEST = "command -v bash >/dev/null 2>&1 && exec bash; exec sh";
const SHELLS = ["bash", "sh", "ash", "zsh"];
const OTHER = "other";

/** Sessions are module state so that they survive navigation to other pages. */
const sessions = signal<Session[]>([]);
const shown = signal<Session | null>(null);

function open(task: Task, command: string[]): void {
  const service = services.peek().get(task.service)?.name ?? task.service;
  enter(task.slot ? `${service}.${task.slot}` : service, task.container, command);
}

function enter(title: string, container: string, command: string[]): void {
  const leave = (): void => document.querySelector<HTMLElement>(".terminal-tabs [aria-current]")?.focus();
  const made = new Session(title, container, command, leave);
  sessions.value = [...sessions.value, made];
  shown.value = made;
}

function close(session: Session): void {
  session.close();
  sessions.value = sessions.value.filter((one) => one !== session);
  if (shown.value === session) shown.value = sessions.value.at(-1) ?? null;
}

/** Runs shells in containers. `?task=ID` or `?container=ID&name=NAME` opens one immediately. */
export default function TerminalPage({ query }: PageProps) {
  const asked = tasks.value.get(query.get("task") ?? "");
  const [service, setService] = useState(query.get("service") ?? "");
  const [task, setTask] = useState("");
  const [shell, setShell] = useState("");
  const [other, setOther] = useState("");
  useEffect(() => {
    if (!asked) return;
    setService(asked.service);
    setTask(asked.id);
    replace(link("terminal")); // a reload must not start another shell
    open(asked, ["sh", "-c", BEST]);
  }, [asked?.id]);
  const container = query.get("container");
  useEffect(() => {
    if (!container) return;
    replace(link("terminal"));
    enter(query.get("name") ?? container, container, ["sh", "-c", BEST]);
  }, [container]);

  const command = shell === OTHER ? other.split(/\s+/).filter(Boolean) : shell ? [shell] : ["sh", "-c", BEST];
  const start = (event: Event): void => {
    event.preventDefault();
    const chosen =
      tasks.value.get(task) ?? [...tasks.value.values()].find((one) => runs(one) && one.service === service);
    if (chosen) open(chosen, command);
    else toast("No task of this service runs now.", true);
  };
  return (
    <div class="terminal">
      <Head title="Terminal">
        <form class="actions" onSubmit={start}>
          <Pick
            service={service}
            task={task}
            all="Any task"
            running
            onPick={(service, task) => {
              setService(service);
              setTask(task);
            }}
          />
          <select aria-label="Shell" value={shell} onChange={(event) => setShell(event.currentTarget.value)}>
            <option value="">bash or sh</option>
            {SHELLS.map((name) => (
              <option key={name}>{name}</option>
            ))}
            <option value={OTHER}>Another program…</option>
          </select>
          {shell === OTHER && (
            <input
              aria-label="Program"
              placeholder="python3 -i"
              value={other}
              onInput={(event) => setOther(event.currentTarget.value)}
            />
          )}
          <button class="primary" disabled={!service || !command.length}>
            Open
          </button>
        </form>
      </Head>
      {shown.value ? (
        <Screen session={shown.value} />
      ) : query.get("task") && connection.value.state === "waiting" ? null : (
        <Empty title={query.get("task") ? "There is no such task" : "No terminal is open"}>
          Choose a service whose container you want to look into.
        </Empty>
      )}
    </div>
  );
}

const runs = (task: Task): boolean => task.state === "running" && task.container !== "";

function Screen({ session }: { session: Session }) {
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
  const state = session.state.value;
  return (
    <>
      <div class="terminal-bar">
        <div class="terminal-tabs">
          {sessions.value.map((one) => (
            <span key={one.element}>
              <button
                class="quiet"
                aria-current={one === session ? "true" : undefined}
                onClick={() => (shown.value = one)}
              >
                {one.title}
              </button>
              <button class="quiet" aria-label={`Close the terminal of ${one.title}`} onClick={() => close(one)}>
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
          <Mark tone="busy">Opening…</Mark>
        ) : state === "open" ? (
          <span class="hint">Ctrl+F6 leaves the terminal.</span>
        ) : (
          <Mark tone={state.bad ? "bad" : "off"}>{state.over}</Mark>
        )}
      </p>
    </>
  );
}

async function copy(session: Session): Promise<void> {
  const text = session.selection();
  if (!text) toast("Select something in the terminal first.");
  else await navigator.clipboard.writeText(text).then(() => toast("Copied."), refused);
}

async function paste(session: Session): Promise<void> {
  await navigator.clipboard.readText().then((text) => session.paste(text), refused);
}

const refused = (): void =>
  toast("The browser does not let this page use the clipboard. Ctrl+C and Ctrl+V work.", true);
