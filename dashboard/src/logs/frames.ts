/** Parses the server's log byte stream into lines. Performs no I/O. */
import { stripAnsi } from "./ansi";
import { type LogLevel, NONE, formatJsonLine, detectLevel } from "./levels";

export interface LogLine {
  at: string; // RFC 3339 in UTC with nine fractional digits, so string order is time order
  task: string; // task ID, or SERVICE.SLOT.ID for a task that has been removed
  isStderr: boolean; // written to standard error
  level: LogLevel;
  text: string; // raw text without the line ending; for JSON, the formatted fields
  json?: string; // the original JSON
  plain: string; // text without escape sequences
  cells: number; // width in terminal cells
  needsMeasuring: boolean; // has characters whose width only the browser can measure
}

const FRAME_HEADER_BYTES = 8; // frame header bytes: the stream, three zeros, the length
const MAX_LINE_LENGTH = 65_536; // characters; longer lines are split
const SPACE = 32;
const NEWLINE = 10;

type Frame = [stream: number, data: Uint8Array];

function concatBytes(a: Uint8Array, b: Uint8Array): Uint8Array {
  if (!a.length) return b;
  const result = new Uint8Array(a.length + b.length);
  result.set(a);
  result.set(b, a.length);
  return result;
}

/** Parses Docker's multiplexed stream format. */
export class MultiplexedParser {
  private remainder: Uint8Array = new Uint8Array();

  *feed(chunk: Uint8Array): Generator<Frame> {
    const data = concatBytes(this.remainder, chunk);
    const view = new DataView(data.buffer, data.byteOffset, data.length);
    let offset = 0;
    while (offset + FRAME_HEADER_BYTES <= data.length) {
      const end = offset + FRAME_HEADER_BYTES + view.getUint32(offset + 4);
      if (end > data.length) break;
      yield [view.getUint8(offset), data.subarray(offset + FRAME_HEADER_BYTES, end)];
      offset = end;
    }
    this.remainder = data.slice(offset);
  }
}

/** Parses a TTY log, which is not multiplexed, treating each line as a frame. */
export class TtyParser {
  private remainder: Uint8Array = new Uint8Array();

  *feed(chunk: Uint8Array): Generator<Frame> {
    const data = concatBytes(this.remainder, chunk);
    let offset = 0;
    for (let end = data.indexOf(NEWLINE); end >= 0; end = data.indexOf(NEWLINE, offset)) {
      yield [1, data.subarray(offset, end + 1)];
      offset = end + 1;
    }
    this.remainder = data.slice(offset);
  }
}

/** Selects a parser from the first chunk: a frame starts with a stream number, a TTY line with a timestamp's year. */
export const createParser = (first: Uint8Array): MultiplexedParser | TtyParser =>
  first[0]! < SPACE ? new MultiplexedParser() : new TtyParser();

interface PartialLine {
  at: string;
  text: string;
  decoder: TextDecoder;
}

/**
 * Assembles lines from `TIME LABELS text` frames, the server's format with timestamps and details enabled. A long line
 * spans several frames.
 */
export class LineAssembler {
  private readonly partial = new Map<string, PartialLine>(); // incomplete lines, by task and stream
  private readonly levels = new Map<string, LogLevel>(); // level of the previous line, by task and stream
  private readonly tasks = new Map<string, string>(); // task IDs, by label string
  private readonly ascii = new TextDecoder("latin1");
  private readonly utf8 = new TextDecoder();

  /** Adds a frame and returns the completed line, or undefined if the line continues. */
  add([stream, data]: Frame): LogLine | undefined {
    const time = data.indexOf(SPACE);
    const end = data.indexOf(SPACE, time + 1);
    const head = this.ascii.decode(data.subarray(0, Math.max(end, 0)));
    const task = this.taskId(head.slice(time + 1));
    const key = `${stream} ${task}`;
    const ended = data.at(-1) === NEWLINE;
    const text = data.subarray(end + 1);
    let line = this.partial.get(key);
    if (ended && !line)
      return this.inheritLevel(
        createLogLine(head.slice(0, time), task, stream === 2, stripLineEnding(this.utf8.decode(text))),
      );
    line ??= { at: head.slice(0, time), text: "", decoder: new TextDecoder() };
    line.text += line.decoder.decode(text, { stream: true });
    if (!ended && line.text.length < MAX_LINE_LENGTH) {
      this.partial.set(key, line);
      return undefined;
    }
    this.partial.delete(key);
    return this.inheritLevel(createLogLine(line.at, task, stream === 2, stripLineEnding(line.text)));
  }

  /** Gives an indented line the level of the previous line, as in a stack trace. */
  private inheritLevel(line: LogLine): LogLine {
    const key = `${line.isStderr} ${line.task}`;
    if (/^\s/.test(line.plain)) line.level ||= this.levels.get(key) ?? NONE;
    else this.levels.set(key, line.level);
    return line;
  }

  private taskId(labels: string): string {
    let id = this.tasks.get(labels);
    if (id === undefined) {
      id = (/task\.name=([\w.-]+)/.exec(labels) ?? /task\.id=(\w+)/.exec(labels))?.[1] ?? "";
      this.tasks.set(labels, id);
    }
    return id;
  }
}

const stripLineEnding = (text: string): string => text.replace(/\r*\n$/, "");

const PRINTABLE_ASCII = /^[ -~]*$/;

export function createLogLine(at: string, task: string, isStderr: boolean, raw: string): LogLine {
  const json = formatJsonLine(raw);
  const text = json?.text ?? raw;
  const plainText = PRINTABLE_ASCII.test(text) ? text : stripAnsi(text);
  const needsMeasuring = !PRINTABLE_ASCII.test(plainText);
  const cells = needsMeasuring ? cellWidth(plainText) : plainText.length;
  const line = {
    at,
    task,
    isStderr,
    level: json?.level ?? detectLevel(plainText),
    text,
    plain: plainText,
    cells,
    needsMeasuring,
  };
  return json ? { ...line, json: raw } : line;
}

/** Estimates the width in cells: East Asian characters and emoji take two, and tab stops are eight apart. */
function cellWidth(text: string): number {
  let cells = 0;
  for (const char of text) cells += char === "\t" ? 8 - (cells % 8) : char > "\u1100" ? 2 : 1;
  return cells;
}
