import { describe, expect, test } from "vitest";
import { parseAnsi, stripAnsi } from "./ansi";
import { appendLines } from "./buffer";
import { MultiplexedParser, type LogLine, LineAssembler, TtyParser, createLogLine } from "./frames";
import { ERROR, INFO, NONE, WARN, detectLevel } from "./levels";
import { lineMatches, highlightLine, searchPattern } from "./search";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const PREFIX = "2026-01-02T03:04:05.123456000Z com.docker.swarm.node.id=n1,com.docker.swarm.task.id=t1 ";

function frame(stream: number, data: Uint8Array): Uint8Array {
  const result = new Uint8Array(8 + data.length);
  result[0] = stream;
  new DataView(result.buffer).setUint32(4, data.length);
  result.set(data, 8);
  return result;
}

function concat(...parts: Uint8Array[]): Uint8Array {
  return new Uint8Array(parts.flatMap((part) => [...part]));
}

function parseChunks(frames: MultiplexedParser | TtyParser, chunks: Uint8Array[]): LogLine[] {
  const lines = new LineAssembler();
  return chunks
    .flatMap((chunk) => [...frames.feed(chunk)].map((frame) => lines.add(frame)))
    .filter((line) => line !== undefined);
}

describe("stream parsing", () => {
  const sent = concat(frame(1, bytes(`${PREFIX}grüße\n`)), frame(2, bytes(`${PREFIX}oh no\r\n`)));

  test("yields the same lines for any chunk boundary", () => {
    for (let cut = 0; cut <= sent.length; cut++) {
      const lines = parseChunks(new MultiplexedParser(), [sent.slice(0, cut), sent.slice(cut)]);
      expect(lines.map(({ text, isStderr: error, task }) => [text, error, task])).toEqual([
        ["grüße", false, "t1"],
        ["oh no", true, "t1"],
      ]);
    }
  });

  test("joins a line that spans frames, even if a character is split", () => {
    const euro = bytes("€");
    const chunks = [
      frame(1, concat(bytes(PREFIX), euro.slice(0, 1))),
      frame(1, concat(bytes(PREFIX), euro.slice(1), bytes("!\n"))),
    ];
    expect(parseChunks(new MultiplexedParser(), chunks).map((line) => line.text)).toEqual(["€!"]);
  });

  test("reads TTY output, which has no frames", () => {
    const sent = bytes(`${PREFIX}one\r\n${PREFIX}two\r\n`);
    const lines = parseChunks(new TtyParser(), [sent.slice(0, 130), sent.slice(130)]);
    expect(lines.map((line) => line.text)).toEqual(["one", "two"]);
    expect(lines[0]!.at).toBe("2026-01-02T03:04:05.123456000Z");
  });
});

describe("line buffer", () => {
  const line = (at: number, text = "x"): LogLine => createLogLine(String(at).padStart(5, "0"), "t", false, text);

  test("keeps the newest lines in time order", () => {
    const first = appendLines([], [line(5), line(7)]);
    const lines = appendLines(first, [line(9), line(6)], 3);
    expect(lines.map(({ at }) => Number(at))).toEqual([6, 7, 9]);
  });

  test("enforces the character limit", () => {
    expect(appendLines([line(1, "aaaa"), line(2, "bbbb")], [line(3, "cccc")], 10, 9).map(({ text }) => text)).toEqual([
      "bbbb",
      "cccc",
    ]);
  });
});

describe("ANSI escapes", () => {
  test("are converted to color classes", () => {
    expect(parseAnsi("\x1b[1;31mbad\x1b[0m fine \x1b[38;5;46mgreen\x1b[39m")).toEqual([
      { text: "bad", classes: "fg-1 bold" },
      { text: " fine ", classes: "" },
      { text: "green", classes: "fg-2" },
    ]);
  });

  test("other than styles are stripped or escaped", () => {
    const text = "\x1b]0;title\x07\x1b[2Ja\x1b[10;5Hb\x1b]8;;http://x\x1b\\c\x07\u202ed\x1b";
    expect(stripAnsi(text)).toBe("abc\\x07\\u202ed\\x1b");
    expect(
      parseAnsi(text)
        .map((piece) => piece.text)
        .join(""),
    ).toBe(stripAnsi(text));
  });
});

describe("searching", () => {
  const line = createLogLine("", "t", false, "an \x1b[31mErr\x1b[0mor and <b>error</b>");

  test("matches literal text, ignoring case", () => {
    expect(lineMatches(line, searchPattern("ERROR")!)).toBe(true);
    expect(lineMatches(line, searchPattern("err.r")!)).toBe(false);
    expect(lineMatches(line, searchPattern("<B>")!)).toBe(true);
    expect(searchPattern("")).toBeNull();
  });

  test("highlights matches across color changes", () => {
    expect(
      highlightLine(line, searchPattern("error"))
        .filter((part) => part.isMatch)
        .map((part) => part.text),
    ).toEqual(["Err", "or", "error"]);
    expect(
      highlightLine(line, null)
        .map((part) => part.text)
        .join(""),
    ).toBe(line.plain);
  });
});

describe("levels", () => {
  test.each([
    ["2026-01-02 03:04:05,678 ERROR shop.mail: refused", ERROR],
    ["2026/01/02 03:04:05 [error] 7#7: *1 connect() failed", ERROR],
    ['time=2026-01-02 level=warning msg="slow"', WARN],
    ["LOG:  checkpoint complete", NONE],
    ["Traceback (most recent call last):", ERROR],
    ["ValueError: no such item", ERROR],
    ["[1234] INFO started", INFO],
    ["0 errors, no warning was given", NONE],
  ])("%s", (text, level) => expect(detectLevel(text)).toBe(level));

  test("an indented line inherits the level of the previous line", () => {
    const sent = concat(...["Traceback (a):\n", "  File x\n", "next\n"].map((text) => frame(2, bytes(PREFIX + text))));
    expect(parseChunks(new MultiplexedParser(), [sent]).map(({ level }) => level)).toEqual([ERROR, ERROR, NONE]);
  });
});

describe("a JSON line", () => {
  test("is formatted as a message with fields and keeps the original text", () => {
    const raw = '{"time":"x","level":"warn","msg":"slow <b>","ms":900,"path":"/a b","tags":["a"],"ok":null}';
    const line = createLogLine("", "t", false, raw);
    expect(line).toMatchObject({ level: WARN, plain: 'slow <b> ms=900 path="/a b" tags=["a"] ok=null', json: raw });
    expect(highlightLine(line, null).filter(({ classes }) => classes === "field")[0]!.text).toBe("ms=900");
  });

  test.each(['{"a": 1', "{}", "[1]", "{a}"])("%s is text", (text) => {
    expect(createLogLine("", "t", false, text)).toMatchObject({ plain: text });
  });

  test("can have a numeric level, as in pino", () => {
    expect(createLogLine("", "t", false, '{"level":50,"msg":"x"}').level).toBe(ERROR);
  });
});
