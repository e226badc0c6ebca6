/** Pure functions that format the lines that a user adds to a compose file. */

const PLAIN_TEXT = /^([a-z_]|\.\.?\/)[\w./-]*$/i;
const YAML_KEYWORD = /^(y|n|yes|no|on|off|true|false|null)$/i;

/** Quotes text unless YAML reads it as the same string. */
export const yamlString = (text: string): string =>
  PLAIN_TEXT.test(text) && !YAML_KEYWORD.test(text) ? text : JSON.stringify(text);

/** Indents `lines` under the nested mappings `keys`. */
export function nestLines(keys: readonly string[], lines: readonly string[]): string {
  const headings = keys.map((key, depth) => `${"  ".repeat(depth)}${yamlString(key)}:`);
  const body = lines.map((line) => `${"  ".repeat(keys.length)}${line}`);
  return [...headings, ...body].join("\n");
}
