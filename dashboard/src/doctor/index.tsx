import { useEffect, useRef, useState } from "preact/hooks";
import { sendJson } from "../api";
import type { PageProps } from "../router";
import { canCall } from "../session";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { ReasonSummary } from "../ui/message";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { SuggestedFix } from "../ui/suggested-fix";
import { RelativeTime } from "../ui/time";
import { toast } from "../ui/toast";
import { formatCount } from "../ui/units";
import { type Checkup, type FindingGroup, LEVEL_TONES, groupFindings, formatNodeList } from "./findings";
import "./doctor.css";

const CHECKUP_PATH = "/shoal/v1/checkup";
const REPAIR_PATH = "/shoal/v1/repair";
const NETWORK_TOPICS = ["network", "firewall"]; // the topics that `shoal network doctor` checks

type Result = { checkup: Checkup; at: number } | { error: string };

function reportRepairs(result: Result): void {
  if ("error" in result) return toast(result.error, true);
  const count = result.checkup.findings.filter(({ level }) => level === "repaired").length;
  toast(count ? `Repaired ${formatCount(count, "problem")}.` : "None of these problems has an automatic repair.");
}

/** Lists network and node problems, most severe first, each with a suggested fix. */
export default function Doctor(_: PageProps) {
  const [result, setResult] = useState<Result | null>(null);
  const [busy, setBusy] = useState(true);
  const [networkOnly, setNetworkOnly] = useState(false);
  const isMounted = useRef(true);

  const runChecks = async (repair: boolean): Promise<void> => {
    setBusy(true);
    const next = await sendJson<Checkup>("POST", repair ? REPAIR_PATH : CHECKUP_PATH, {}).then(
      (checkup): Result => ({ checkup, at: Date.now() / 1000 }),
      (error: unknown): Result => ({ error: error instanceof Error ? error.message : String(error) }),
    );
    if (repair) reportRepairs(next);
    if (!isMounted.current) return;
    setResult(next);
    setBusy(false);
  };
  useEffect(() => {
    void runChecks(false);
    return () => void (isMounted.current = false);
  }, []);

  const repair = async (): Promise<void> => {
    const text =
      "This restores the expected network configuration on each node and applies the kernel settings that containers need. Nothing else changes.";
    if (await askConfirmation({ title: "Run automatic repairs?", text, action: "Repair" })) await runChecks(true);
  };
  const checkup = result && "checkup" in result ? result.checkup : null;
  const groups = groupFindings(checkup?.findings ?? []).filter(
    (group) => !networkOnly || NETWORK_TOPICS.includes(group.topic),
  );
  return (
    <>
      <PageHeader title="Diagnostics">
        <ActionButton disabled={busy} onClick={() => runChecks(false)}>
          Refresh
        </ActionButton>
        {canCall(`POST ${REPAIR_PATH}`) && (
          <ActionButton class="primary" disabled={busy || !checkup?.findings.length} onClick={repair}>
            Repair
          </ActionButton>
        )}
      </PageHeader>
      <div class="doctor-toolbar">
        <p role="status">
          {busy ? (
            <Status tone="busy">Checking nodes…</Status>
          ) : (
            result &&
            "checkup" in result && (
              <span class="hint">
                Checked {formatCount(result.checkup.nodes.length, "node")} · <RelativeTime at={result.at} />
              </span>
            )
          )}
        </p>
        <label class="inline">
          <input
            type="checkbox"
            checked={networkOnly}
            onChange={(event) => setNetworkOnly(event.currentTarget.checked)}
          />
          Network checks only
        </label>
      </div>
      {result && "error" in result ? (
        <EmptyState title="Failed to check the nodes">{result.error}</EmptyState>
      ) : groups.length ? (
        <ul class={busy ? "doctor-list stale" : "doctor-list"}>
          {groups.map((group) => (
            <FindingItem key={`${group.level} ${group.text} ${group.next}`} group={group} />
          ))}
        </ul>
      ) : (
        checkup && (
          <EmptyState title={networkOnly ? "No network problems found" : "No problems found"}>
            {formatCount(checkup.nodes.length, "node")}: {formatNodeList(checkup.nodes)}
          </EmptyState>
        )
      )}
    </>
  );
}

function FindingItem({ group }: { group: FindingGroup }) {
  return (
    <li class={group.level}>
      <Status tone={LEVEL_TONES[group.level] ?? "off"}>{group.level}</Status>
      <div>
        <p class="doctor-text">
          <ReasonSummary reason={group.text} />
        </p>
        <p class="hint" title={group.nodes.join(", ")}>
          {formatNodeList(group.nodes)} · {group.topic}
        </p>
        {group.next && <SuggestedFix step={group.next} />}
      </div>
    </li>
  );
}
