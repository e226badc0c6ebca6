/** Parses the server's log byte stream into lines. Performs no I/O. */
import { plain } from "./ansi";
import { type Level, NONE, fieldsOf, levelOf } from "./levels";

export interface Line {
  at: string; // RFC 3339 in UTC with nine fractional digits, so string order is time order
  task: string; // task ID
  error: boolean; // written to standard error
  level: Level;
  text: string; // raw text without the line ending; for JSON, the formatted fields
  json?: string; // the original JSON
  plain: string; // text without escape sequences
  cells: number; // width in terminal cells
  odd: boolean; // has characters whose width only the browser can measure
}

const HEAD = 8; // frame header bytes: the stream, three zeros, the length
const LONGEST = 65_536; // characters; longer lines are split
const BLANK = 32;
const NEWLINE = 10;

type Frame = [stream: number, data: Uint8Array];

function joined(a: Uint8Array, b: Uint8Array): Uint8Array {
  if (!a.length) return b;
  const both = new Uint8Array(a.length + b.length);
  both.set(a);
  both.set(b, a.length);
  return both;
}

/** Parses Docker's multiplexed stream format. */
export class Frames {
  private rest: Uint8Array = new Uint8Array();

  *feed(chunk: Uint8Array): Generator<Frame> {
    const data = joined(this.rest, chunk);
    const view = new DataView(data.buffer, data.byteOffset, data.length);
    let at = 0;
    while (at + HEAD <= data.length) {
      const end = at + HEAD + view.getUint32(at + 4);
      if (end > data.length) break;
      yield [view.getUint8(at), data.subarray(at + HEAD, end)];
      at = end;
    }
    this.rest = data.slice(at);
  }
}

/** Parses a TTY log, which is not multiplexed, treating each line as a frame. */
export class Raw {
  private rest: Uint8Array = new Uint8Array();

  *feed(chunk: Uint8Array): Generator<Frame> {
    const data = joined(this.rest, chunk);
    let at = 0;
    for (let end = data.indexOf(NEWLINE); end >= 0; end = data.indexOf(NEWLINE, at)) {
      yield [1, data.subarray(at, end + 1)];
      at = end + 1;
    }
    this.rest = data.slice(at);
  }
}

/** Selects a parser from the first chunk: a frame starts with a stream number, a TTY line with a timestamp's year. */
export const reader = (first: Uint8Array): Frames | Raw => (first[0]! < BLANK ? new Frames() : new Raw());

interface Open {
  at: string;
  text: string;
  decoder: TextDecoder;
}

/**
 * Assembles lines from `TIME LABELS text` frames, the server's format with timestamps and details enabled. A long line
 * spans several frames.
 */
export class Lines {
  private readonly open = new Map<string, Open>(); // incomplete lines, by task and stream
  private readonly levels = new Map<string, Level>(); // level of the previous line, by task and stream
  private readonly tasks = new Map<string, string>(); // task IDs, by label string
  private readonly ascii = new TextDecoder("latin1");
  private readonly whole = new TextDecoder();

  /** Adds a frame and returns the completed line, or undefined if the line continues. */
  add([stream, data]: Frame): Line | undefined {
    const time = data.indexOf(BLANK);
    const end = data.indexOf(BLANK, time + 1);
    const head = this.ascii.decode(data.subarray(0, Math.max(end, 0)));
    const task = this.task(head.slice(time + 1));
    const key = `${stream} ${task}`;
    const ended = data.at(-1) === NEWLINE;
    const text = data.subarray(end + 1);
    let line = this.open.get(key);
    if (ended && !line)
      return this.judged(lineOf(head.slice(0, time), task, stream === 2, written(this.whole.decode(text))));
    line ??= { at: head.slice(0, time), text: "", decoder: new TextDecoder() };
    line.text += line.decoder.decode(text, { stream: true });
    if (!ended && line.text.length < LONGEST) {
      this.open.set(key, line);
      return undefined;
    }
    this.open.delete(key);
    return this.judged(lineOf(line.at, task, stream === 2, written(line.text)));
  }

  /** Gives an indented line the level of the previous line, as in a stack trace. */
  private judged(line: Line): Line {
    const key = `${line.error} ${line.task}`;
    if (/^\s/.test(line.plain)) line.level ||= this.levels.get(key) ?? NONE;
    else this.levels.set(key, line.level);
    return line;
  }

  private task(labels: string): string {
    let id = this.tasks.get(labels);
    if (id === undefined) this.tasks.set(labels, (id = /task\.id=(\w+)/.exec(labels)?.[1] ?? ""));
    return id;
  }
}

const written = (text: string): string => text.replace(/\r*\n$/, "");

const PLAIN = /^[ -~]*$/;

export function lineOf(at: string, task: string, error: boolean, written: string): Line {
  const json = fieldsOf(written);
  const text = json?.text ?? written;
  const read = PLAIN.test(text) ? text : plain(text);
  const odd = !PLAIN.test(read);
  const cells = odd ? width(read) : read.length;
  const line = { at, task, error, level: json?.level ?? levelOf(read), text, plain: read, cells, odd };
  return json ? { ...line, json: written } : line;
}

/** Estimates the width in cells: East Asian characters and emoji take two, and tab stops are eight apart. */
function width(text: string): number {
  let cells = 0;
  for (const char of text) cells += char === "\t" ? 8 - (cells % 8) : char > "\u1100" ? 2 : 1;
  return cells;
}
