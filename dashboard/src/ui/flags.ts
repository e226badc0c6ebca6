/** The server's messages name the flags of the command line. This module names a form's fields instead. */

/** Maps a flag to the label of the field that has its meaning in one form, such as `{ "--stack": "Stacks" }`. */
export type FlagLabels = Readonly<Record<string, string>>;

// Other flags stay if they have no field, because they belong to the daemon or to a program of the user.
const REQUEST_FLAG = "--(?:on|to|at|as|snapshot|in-place|rename-existing|use-reserve|key-file)(?![\\w-])";
const REQUEST_FLAGS = `${REQUEST_FLAG}(?: [A-Z]+\\b)?(?: (?:and|or) --[a-z-]+)?`;
const ADVICE_WITH_FLAG = new RegExp(
  `(?:, or|:|\\. To [^.,]+,) pass ${REQUEST_FLAGS}|,? with(?:out)? ${REQUEST_FLAGS}`,
  "g",
);

const FLAG = /(?:\b(pass|omit|with) )?(?<![\w-])(--[a-z][a-z-]*)(?: [A-Z]{2,}\b)?/g;
const FLAG_WITH_VALUE = /\bpass (--[a-z][a-z-]*) (?!and |or |[A-Z]{2,}\b)(?=\S)/g;
const FORM_WORDS: Record<string, string> = { pass: "set ", omit: "clear ", with: "in " };
const VERBATIM = /(`[^`]*`|"[^"\n]*"|(?<!\w)'[^'\n]*'(?!\w)|\bshoald? (?:[^`\n.;]|\.(?=\S))*)/;

function rewordProse(text: string, labels: FlagLabels): string {
  return text
    .replace(FLAG_WITH_VALUE, (match, flag: string) => (labels[flag] ? `set “${labels[flag]}” to ` : match))
    .replace(FLAG, (match, word: string | undefined, flag: string) =>
      labels[flag] ? `${FORM_WORDS[word ?? ""] ?? ""}“${labels[flag]}”` : match,
    )
    .replace(ADVICE_WITH_FLAG, "");
}

/** Replaces flags with their labels, and drops the advice to pass one that has no field. Commands and quotes stay. */
export function nameFields(text: string, labels: FlagLabels = {}): string {
  const parts = text.split(VERBATIM);
  return parts.map((part, index) => (index % 2 ? part : rewordProse(part, labels))).join("");
}
