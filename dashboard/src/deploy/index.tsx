import { signal } from "@preact/signals";
import { useState } from "preact/hooks";
import { ApiError, send } from "../api";
import { stacks } from "../live";
import type { PageProps } from "../pages";
import { link } from "../router";
import { session } from "../session";
import { Head } from "../ui/head";
import { Mark } from "../ui/mark";
import { toast } from "../ui/toast";
import { Editor } from "./editor";
import { Past } from "./past";
import { PlanView } from "./plan";
import { Progress } from "./progress";
import { type Fault, type Plan, faults } from "./steps";

/** The draft is module state so that it survives navigation to other pages. */
const draft = signal({ name: "", text: "" });

/** A pending plan. `carryOut` applies it and returns the changes that were made. */
interface Planned {
  plan: Plan;
  carryOut: () => Promise<Plan>;
}

const path = (name: string, action = ""): string => `/shoal/v1/cluster/stacks/${encodeURIComponent(name)}${action}`;

async function planOfText(name: string, text: string): Promise<Planned> {
  const { deployment } = await send<{ deployment: object }>("POST", "/dashboard/project", { name, text });
  const ask = (query: string): Promise<Plan> => send<Plan>("POST", path(name, query), deployment);
  return { plan: await ask("?dry-run=1"), carryOut: () => ask("") };
}

async function planOfRollback(name: string, to: number): Promise<Planned> {
  const by = session.value?.user?.name ?? "";
  const ask = (more: object): Promise<Plan> =>
    send<Plan>("POST", path(name, `/rollback?${new URLSearchParams({ to: String(to), by, ...more })}`));
  return { plan: await ask({ "dry-run": "1" }), carryOut: () => ask({}) };
}

/** Edits a compose file, previews its changes and deploys it. `?stack=NAME` starts from an existing stack. */
export default function Deploy({ query }: PageProps) {
  const asked = query.get("stack");
  if (asked && draft.peek().name !== asked) draft.value = { name: asked, text: "" };
  const { name, text } = draft.value;
  const [wrong, setWrong] = useState<Fault[]>([]);
  const [goal, setGoal] = useState<{ line: number } | null>(null);
  const [planned, setPlanned] = useState<Planned | null>(null);
  const [busy, setBusy] = useState(false);
  const [done, setDone] = useState("");

  const change = (next: Partial<typeof draft.value>): void => {
    draft.value = { ...draft.value, ...next };
    setPlanned(null);
    setWrong([]);
    setDone("");
  };
  const doing = async (work: () => Promise<void>): Promise<void> => {
    setBusy(true);
    setWrong([]);
    setDone("");
    await work().catch((error: unknown) => {
      setPlanned(null);
      if (error instanceof ApiError && error.status === 400) setWrong(faults(error.message));
      else toast(error instanceof Error ? error.message : String(error), true);
    });
    setBusy(false);
  };
  const plan = (ask: () => Promise<Planned>): Promise<void> => doing(async () => setPlanned(await ask()));
  const deploy = (): Promise<void> =>
    doing(async () => {
      const { Name, Revision } = await planned!.carryOut();
      setPlanned(null);
      setDone(Name);
      toast(`${Name} is deployed: revision ${Revision}.`);
    });
  const open = async (file: File | undefined): Promise<void> => {
    if (file) change({ text: await file.text() });
  };
  return (
    <>
      <Head title="Deploy" />
      <form
        class="deploy"
        onSubmit={(event) => {
          event.preventDefault();
          void plan(() => planOfText(name, text));
        }}
      >
        <div class="deploy-top">
          <label>
            Stack
            <input
              required
              list="deploy-stacks"
              placeholder="shop"
              pattern="[A-Za-z0-9][A-Za-z0-9_\-]*"
              title="Letters, digits, - and _ after a letter or digit"
              value={name}
              onInput={(event) => change({ name: event.currentTarget.value })}
            />
          </label>
          <datalist id="deploy-stacks">
            {[...stacks.value.keys()].map((one) => (
              <option key={one} value={one} />
            ))}
          </datalist>
          {(stacks.value.get(name)?.revision ?? 0) > 0 && (
            <Past
              key={name}
              name={name}
              revision={stacks.value.get(name)?.revision ?? 0}
              onText={(text) => change({ text })}
              onRollback={(to) => void plan(() => planOfRollback(name, to))}
            />
          )}
          <label class="button deploy-file">
            Open a file…
            <input
              type="file"
              accept=".yaml,.yml"
              onChange={(event) => {
                void open(event.currentTarget.files?.[0]);
                event.currentTarget.value = "";
              }}
            />
          </label>
        </div>
        <Editor
          text={text}
          onText={(text) => change({ text })}
          goal={goal}
          faulty={new Set(wrong.map((one) => one.line))}
        />
        {wrong.length > 0 && (
          <ul class="deploy-wrong" role="alert">
            {wrong.map(({ line, text }) => (
              <li key={text}>
                <Mark tone="bad" />
                {line > 0 && (
                  <button type="button" onClick={() => setGoal({ line })}>
                    Line {line}
                  </button>
                )}
                <span>{text}</span>
              </li>
            ))}
          </ul>
        )}
        <div class="actions">
          <button class={planned ? "" : "primary"} disabled={busy || !text.trim()}>
            {busy ? "Asking…" : "Show the plan"}
          </button>
        </div>
      </form>
      {planned && (
        <section class="deploy-plan" aria-label="Plan">
          <PlanView plan={planned.plan} />
          {planned.plan.Changed && (
            <div class="actions">
              <button class="primary" disabled={busy} onClick={() => void deploy()}>
                Deploy {planned.plan.Name}
              </button>
            </div>
          )}
        </section>
      )}
      {done && (
        <section class="deploy-plan" aria-label="Progress">
          <Progress stack={done} />
          <a href={link("stacks", done)}>Go to the stack</a>
        </section>
      )}
    </>
  );
}
