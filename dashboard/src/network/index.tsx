import { useEffect, useRef, useState } from "preact/hooks";
import { send } from "../api";
import type { PageProps } from "../pages";
import { ask } from "../ui/dialog";
import { Empty } from "../ui/empty";
import { Head } from "../ui/head";
import { Mark } from "../ui/mark";
import { Next } from "../ui/next";
import { Ago } from "../ui/time";
import { count } from "../ui/units";
import { type Checkup, type Group, TONES, grouped, where } from "./findings";
import "./network.css";

const NETWORK = ["network", "firewall"]; // the topics that `shoal network doctor` checks

type Result = { found: Checkup; at: number } | { failed: string };

/** Lists network and node problems, most severe first, each with a suggested fix. */
export default function Doctor(_: PageProps) {
  const [result, setResult] = useState<Result | null>(null);
  const [busy, setBusy] = useState(true);
  const [only, setOnly] = useState(false);
  const here = useRef(true);

  const look = async (repair: boolean): Promise<void> => {
    setBusy(true);
    const next = await send<Checkup>("POST", "/shoal/v1/checkup", { Repair: repair }).then(
      (found): Result => ({ found, at: Date.now() / 1000 }),
      (error: unknown): Result => ({ failed: error instanceof Error ? error.message : String(error) }),
    );
    if (!here.current) return;
    setResult(next);
    setBusy(false);
  };
  useEffect(() => {
    void look(false);
    return () => void (here.current = false);
  }, []);

  const repair = async (): Promise<void> => {
    const text =
      "The nodes' networks are put right where they differ from what they should be, and kernel settings that containers need are set. Nothing else changes.";
    if (await ask({ title: "Repair what can be repaired?", text, action: "Repair" })) await look(true);
  };
  const found = result && "found" in result ? result.found : null;
  const groups = grouped(found?.findings ?? []).filter((one) => !only || NETWORK.includes(one.topic));
  return (
    <>
      <Head title="Network doctor">
        <button disabled={busy} onClick={() => void look(false)}>
          Look again
        </button>
        <button class="primary" disabled={busy || !found?.findings.length} onClick={() => void repair()}>
          Repair
        </button>
      </Head>
      <div class="doctor-line">
        <p role="status">
          {busy ? (
            <Mark tone="busy">Looking at the nodes…</Mark>
          ) : (
            result &&
            "found" in result && (
              <span class="hint">
                Looked at {count(result.found.nodes.length, "node")} · <Ago at={result.at} />
              </span>
            )
          )}
        </p>
        <label class="inline">
          <input type="checkbox" checked={only} onChange={(event) => setOnly(event.currentTarget.checked)} />
          Only networks
        </label>
      </div>
      {result && "failed" in result ? (
        <Empty title="The nodes could not be looked at">{result.failed}</Empty>
      ) : groups.length ? (
        <ul class={busy ? "doctor-list old" : "doctor-list"}>
          {groups.map((one) => (
            <Item key={`${one.level} ${one.text} ${one.next}`} one={one} />
          ))}
        </ul>
      ) : (
        found && (
          <Empty title={only ? "The networks are as they should be" : "All is well"}>
            {count(found.nodes.length, "node")}: {where(found.nodes)}
          </Empty>
        )
      )}
    </>
  );
}

function Item({ one }: { one: Group }) {
  return (
    <li class={one.level}>
      <Mark tone={TONES[one.level] ?? "off"}>{one.level}</Mark>
      <div>
        <p class="doctor-text">{one.text}</p>
        <p class="hint" title={one.nodes.join(", ")}>
          {where(one.nodes)} · {one.topic}
        </p>
        {one.next && <Next step={one.next} />}
      </div>
    </li>
  );
}
