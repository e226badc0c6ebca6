import { useEffect, useMemo, useState } from "preact/hooks";
import { tasksByService } from "../live";
import type { Service } from "../state";
import { Icon } from "../ui/icon";
import { formatCount } from "../ui/units";
import { isNarrow } from "../ui/viewport";
import { contextParameters, findSameLine, haveSameTask } from "./context";
import { downloadLog } from "./download";
import { LogFollower } from "./follower";
import type { LogLine } from "./frames";
import { ERROR, INFO, type LogLevel, NONE, WARN } from "./levels";
import { lineMatches, searchPattern, serverPattern } from "./search";
import { LogStatus } from "./status";
import { LogView } from "./view";
import { shortName, createSourceLookup } from "./sources";

const INITIAL_LINES = 10_000; // historical lines to load, across all tasks
const SEARCH_PATH = "/shoal/v1/cluster/logs";

export interface LogTarget {
  name: string; // used to name downloads
  path: string; // API path of the log
  /** The services whose tasks write to this log. Empty if there is a single source. */
  services: readonly Service[];
  /** Selects the same stack or service in a search of the history. */
  scope?: { stack: string } | { service: string };
  isComplete: () => boolean; // whether the log can receive no more lines
}

/** Shows a log with its search and filter controls. */
export function LogPanel({ name, path, services, scope, isComplete }: LogTarget) {
  const [historyText, setHistoryText] = useState(""); // while set, search results replace the live log
  const historyQuery = { ...scope, follow: "0", grep: serverPattern(historyText) };
  const mainFollower = useMemo(() => {
    if (historyText) return new LogFollower(SEARCH_PATH, -1, () => true, historyQuery);
    const tasks = services.reduce((sum, { id }) => sum + (tasksByService.peek().get(id)?.length ?? 0), 0);
    return new LogFollower(path, Math.max(20, Math.floor(INITIAL_LINES / Math.max(tasks, 1))), isComplete);
  }, [historyText]);
  useEffect(() => () => mainFollower.close(), [mainFollower]);

  const [focus, setFocus] = useState<LogLine | null>(null); // while set, its context replaces the filtered lines
  const contextFollower = useMemo(() => {
    if (!focus || !historyText) return null; // the live log already has the context
    const query = { ...historyQuery, ...contextParameters(focus) };
    const accepts = (line: LogLine): boolean => haveSameTask(line, focus);
    return new LogFollower(SEARCH_PATH, -1, () => true, query, accepts);
  }, [focus, historyText]);
  useEffect(() => () => contextFollower?.close(), [contextFollower]);
  const follower = contextFollower ?? mainFollower;

  const [text, setText] = useState("");
  const [matchesOnly, setMatchesOnly] = useState(false);
  const [showTimestamps, setShowTimestamps] = useState(services.length > 0 || !isNarrow.peek());
  const [wrap, setWrap] = useState(true);
  const [paused, setPaused] = useState<readonly LogLine[] | null>(null);
  const [jumpTarget, setJumpTarget] = useState<{ line: LogLine } | null>(null);

  const [level, setLevel] = useState<LogLevel>(NONE);
  const unfiltered = contextFollower?.lines.value ?? paused ?? mainFollower.lines.value;
  const lines = useMemo(() => {
    if (focus) return unfiltered.filter((line) => haveSameTask(line, focus));
    return level ? unfiltered.filter((line) => line.level >= level) : unfiltered;
  }, [unfiltered, level, focus]);
  const pattern = useMemo(() => searchPattern(text), [text]);
  const matching = useMemo(() => (pattern ? lines.filter((line) => lineMatches(line, pattern)) : []), [lines, pattern]);
  const hidesOtherLines = matchesOnly && pattern !== null && !focus;
  const shown = hidesOtherLines ? matching : lines;
  const isFiltered = !focus && (hidesOtherLines || level !== NONE || historyText !== "");

  const focusedLine = focus && findSameLine(lines, focus);
  useEffect(() => {
    if (focusedLine) setJumpTarget({ line: focusedLine });
  }, [focusedLine]);
  const leaveContext = (): void => {
    setJumpTarget(focus && { line: focus });
    setFocus(null);
  };

  const matchIndex = jumpTarget ? matching.indexOf(jumpTarget.line) : -1;
  const stepToMatch = (step: number): void => {
    if (!matching.length) return;
    const next =
      matchIndex < 0 ? (step > 0 ? 0 : matching.length - 1) : (matchIndex + step + matching.length) % matching.length;
    setJumpTarget({ line: matching[next]! });
  };
  const hasManyServices = services.length > 1;
  const sourceOf = useMemo(
    () => (services.length ? createSourceLookup(hasManyServices) : null),
    [hasManyServices, services.length > 0],
  );
  const hasSlots = services.every(({ mode }) => mode.startsWith("replicated"));
  const longest = Math.max(...services.map((service) => shortName(service).length));
  const nameWidth = hasSlots ? longest + 4 : 16;
  const isShowingHistory = historyText !== "" && (text === historyText || !text);
  const toggleHistory = (): void => {
    setPaused(null);
    setFocus(null);
    setHistoryText(isShowingHistory ? "" : text);
  };
  const onFilterField = (field: string): void => {
    setText(field);
    setFocus(null);
    setMatchesOnly(true);
  };

  return (
    <>
      <div class="logs-tools">
        <form
          class="logs-search"
          role="search"
          onSubmit={(event) => {
            event.preventDefault();
            stepToMatch(-1);
          }}
        >
          <input
            type="search"
            placeholder="Search"
            aria-label="Search logs"
            value={text}
            onInput={(event) => setText(event.currentTarget.value)}
            onKeyDown={(event) => {
              if (event.key !== "Enter") return;
              event.preventDefault();
              stepToMatch(event.shiftKey ? 1 : -1); // search from newest to oldest
            }}
          />
          {pattern && (
            <div>
              <output>
                {matchIndex < 0 ? formatCount(matching.length, "line") : `${matchIndex + 1} of ${matching.length}`}
              </output>
              <button
                type="button"
                class="quiet"
                aria-label="Previous match"
                disabled={!matching.length}
                onClick={() => stepToMatch(-1)}
              >
                <Icon name="up" />
              </button>
              <button
                type="button"
                class="quiet"
                aria-label="Next match"
                disabled={!matching.length}
                onClick={() => stepToMatch(1)}
              >
                <Icon name="down" />
              </button>
            </div>
          )}
        </form>
        {focus && <button onClick={leaveContext}>Back to matches</button>}
        {!focus && scope && (text || historyText) && (
          <button onClick={toggleHistory}>{isShowingHistory ? "Back to live" : "Search history"}</button>
        )}
        {!focus && <Checkbox label="Matches only" value={matchesOnly} onChange={setMatchesOnly} />}
        <Checkbox label="Timestamps" value={showTimestamps} onChange={setShowTimestamps} />
        <Checkbox label="Wrap" value={wrap} onChange={setWrap} />
        <div class="actions">
          <select
            aria-label="Levels"
            value={focus ? NONE : level}
            disabled={focus !== null}
            onChange={(event) => setLevel(Number(event.currentTarget.value) as LogLevel)}
          >
            <option value={NONE}>All levels</option>
            <option value={INFO}>Info and above</option>
            <option value={WARN}>Warnings and errors</option>
            <option value={ERROR}>Errors</option>
          </select>
          <button aria-pressed={paused !== null} onClick={() => setPaused(paused ? null : mainFollower.lines.peek())}>
            {paused ? "Resume" : "Pause"}
          </button>
          <button onClick={() => downloadLog(shown, name, sourceOf)}>Download</button>
        </div>
      </div>
      <LogView
        lines={shown}
        onShowContext={isFiltered ? setFocus : null}
        {...{ pattern, showTimestamps, wrap, sourceOf, jumpTarget, nameWidth, onFilterField }}
      />
      <LogStatus follower={follower} paused={paused} lines={shown.length} total={unfiltered.length} />
    </>
  );
}

function Checkbox({ label, value, onChange }: { label: string; value: boolean; onChange: (value: boolean) => void }) {
  return (
    <label class="inline">
      <input type="checkbox" checked={value} onChange={(event) => onChange(event.currentTarget.checked)} />
      {label}
    </label>
  );
}
