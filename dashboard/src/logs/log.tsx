import { useEffect, useMemo, useState } from "preact/hooks";
import { tasksOfService } from "../live";
import type { Service } from "../state";
import { Icon } from "../ui/icon";
import { count } from "../ui/units";
import { save } from "./download";
import { Follower } from "./follow";
import type { Line } from "./frames";
import { ERROR, INFO, type Level, NONE, WARN } from "./levels";
import { matches, pattern } from "./search";
import { State } from "./state";
import { View } from "./view";
import { shortName, writers } from "./writers";

const PHONE = innerWidth <= 760; // phones show shortened names
const FIRST = 10_000; // historical lines to load, across all tasks

export interface Subject {
  name: string; // used to name downloads
  path: string; // API path of the log
  /** The services whose tasks write to this log. Empty if there is a single source. */
  services: readonly Service[];
  over: () => boolean; // whether the log can receive no more lines
}

/** Shows a log with its search and filter controls. */
export function Log({ name, path, services, over }: Subject) {
  const follower = useMemo(() => {
    const tasks = services.reduce((sum, { id }) => sum + (tasksOfService.peek().get(id)?.length ?? 0), 0);
    return new Follower(path, Math.max(20, Math.floor(FIRST / Math.max(tasks, 1))), over);
  }, []);
  useEffect(() => () => follower.close(), []);

  const [text, setText] = useState("");
  const [only, setOnly] = useState(false);
  const [times, setTimes] = useState(!PHONE);
  const [wrap, setWrap] = useState(true);
  const [paused, setPaused] = useState<readonly Line[] | null>(null);
  const [goal, setGoal] = useState<{ line: Line } | null>(null);

  const [level, setLevel] = useState<Level>(NONE);
  const every = paused ?? follower.lines.value;
  const all = useMemo(() => (level ? every.filter((line) => line.level >= level) : every), [every, level]);
  const wanted = useMemo(() => pattern(text), [text]);
  const found = useMemo(() => (wanted ? all.filter((line) => matches(line, wanted)) : []), [all, wanted]);
  const place = goal ? found.indexOf(goal.line) : -1;
  const go = (step: number): void => {
    if (!found.length) return;
    const next = place < 0 ? (step > 0 ? 0 : found.length - 1) : (place + step + found.length) % found.length;
    setGoal({ line: found[next]! });
  };
  const several = services.length > 1;
  const writer = useMemo(() => (services.length ? writers(several) : null), [several, services.length > 0]);
  const slots = services.every(({ mode }) => mode.startsWith("replicated"));
  const longest = Math.max(...services.map((service) => shortName(service).length));
  const names = PHONE ? (slots && !several ? 4 : 9) : slots ? longest + 4 : 16;
  const sift = (field: string): void => {
    setText(field);
    setOnly(true);
  };

  return (
    <>
      <div class="logs-tools">
        <form
          class="logs-search"
          role="search"
          onSubmit={(event) => {
            event.preventDefault();
            go(-1);
          }}
        >
          <input
            type="search"
            placeholder="Search"
            aria-label="Search in the log"
            value={text}
            onInput={(event) => setText(event.currentTarget.value)}
            onKeyDown={(event) => {
              if (event.key !== "Enter") return;
              event.preventDefault();
              go(event.shiftKey ? 1 : -1); // search from newest to oldest
            }}
          />
          {wanted && (
            <div>
              <output>{place < 0 ? count(found.length, "line") : `${place + 1} of ${found.length}`}</output>
              <button
                type="button"
                class="quiet"
                aria-label="Match above"
                disabled={!found.length}
                onClick={() => go(-1)}
              >
                <Icon name="up" />
              </button>
              <button
                type="button"
                class="quiet"
                aria-label="Match below"
                disabled={!found.length}
                onClick={() => go(1)}
              >
                <Icon name="down" />
              </button>
            </div>
          )}
        </form>
        <Check label="Only matches" value={only} onChange={setOnly} />
        <Check label="Times" value={times} onChange={setTimes} />
        <Check label="Wrap" value={wrap} onChange={setWrap} />
        <div class="actions">
          <select
            aria-label="Levels"
            value={level}
            onChange={(event) => setLevel(Number(event.currentTarget.value) as Level)}
          >
            <option value={NONE}>All levels</option>
            <option value={INFO}>Without debug</option>
            <option value={WARN}>Warnings and errors</option>
            <option value={ERROR}>Errors</option>
          </select>
          <button aria-pressed={paused !== null} onClick={() => setPaused(paused ? null : follower.lines.peek())}>
            {paused ? "Go on" : "Pause"}
          </button>
          <button onClick={() => save(only && wanted ? found : all, name, writer)}>Download</button>
        </div>
      </div>
      <View lines={only && wanted ? found : all} {...{ wanted, times, wrap, writer, goal, names, sift }} />
      <State follower={follower} paused={paused} lines={all.length} />
    </>
  );
}

function Check({ label, value, onChange }: { label: string; value: boolean; onChange: (value: boolean) => void }) {
  return (
    <label class="inline">
      <input type="checkbox" checked={value} onChange={(event) => onChange(event.currentTarget.checked)} />
      {label}
    </label>
  );
}
