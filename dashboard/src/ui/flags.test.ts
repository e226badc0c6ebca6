import { expect, test } from "vitest";
import { nameFields } from "./flags";

const LABELS = { "--stack": "Stacks", "--from": "From", "--to": "To", "--as": "Stands in for", "--on": "Node" };

test.each([
  ["the deploy role requires a stack: pass --stack", "the deploy role requires a stack: set “Stacks”"],
  ["email requires a sender: pass --from and --to", "email requires a sender: set “From” and “To”"],
  ["--from and --to require an smtp:// address", "“From” and “To” require an smtp:// address"],
  ["it gets no alerts: omit --stack", "it gets no alerts: clear “Stacks”"],
  ["it could be a or b: choose one with --as", "it could be a or b: choose one in “Stands in for”"],
  ["To replace a file, pass --as PATH.", "To replace a file, set “Stands in for”."],
  ["To separate them, pass --as app.env.", "To separate them, set “Stands in for” to app.env."],
])("a flag with a field is named by its label: %s", (text, expected) => {
  expect(nameFields(text, LABELS)).toBe(expected);
});

test.each([
  ["the disk is full. Free some space, or pass --use-reserve", "the disk is full. Free some space"],
  ["node b is down: choose another node with --on", "node b is down: choose another node"],
  ["it cannot be read. To read another node's backups, pass --on NODE", "it cannot be read"],
  ["the node's disk has the volume's data: choose one with --on", "the node's disk has the volume's data: choose one"],
  ["no backup target specified: pass --to or --from", "no backup target specified"],
  [
    "restore it on that node with --on and --rename-existing, or choose another name with --to",
    "restore it on that node, or choose another name",
  ],
])("advice to pass a flag without a field is dropped: %s", (text, expected) => {
  expect(nameFields(text)).toBe(expected);
});

test.each([
  "run `shoal user create --stack shop`",
  "an admin runs: shoal user create --role deploy --stack shop",
  "project files need the built-in registry: start the daemon with --registry",
  "the hook exited with status 1: pg_dump: run it with --only-data or --to-stdout",
  "an admin runs: shoal user create --web shop.example.com --stack shop",
  "invalid name '--stack': use letters and digits",
  'the hook "sync with --to" has failed',
  "volume my--stack does not exist",
])("commands, other programs' flags and names stay: %s", (text) => {
  expect(nameFields(text, LABELS)).toBe(text);
});
