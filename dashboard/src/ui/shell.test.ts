import { expect, test } from "vitest";
import { shellCommand } from "./shell";

test("only words with special characters are quoted", () => {
  const words = ["shoal", "git@example.com:a/b.git", "", "*.example.com", "it's $(id)"];
  expect(shellCommand(words)).toBe("shoal git@example.com:a/b.git '' '*.example.com' 'it'\\''s $(id)'");
});
