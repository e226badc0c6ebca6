const PLAIN_WORD = /^[\w@%+:,./-][\w@%+=:,./-]*$/;

function quoteWord(word: string): string {
  if (PLAIN_WORD.test(word)) return word;
  return `'${word.replaceAll("'", "'\\''")}'`;
}

/** Formats a command for a POSIX shell, so that each word stays one literal argument. */
export const shellCommand = (words: readonly string[]): string => words.map(quoteWord).join(" ");
