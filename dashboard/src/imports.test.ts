import ts from "typescript";
import { expect, test } from "vitest";

type Sources = Record<string, string>; // by absolute path

/** Includes dynamic imports and imports of types. */
function listImports(sources: Sources, file: string): string[] {
  return ts
    .preProcessFile(sources[file]!)
    .importedFiles.filter(({ fileName }) => fileName.startsWith("."))
    .map(({ fileName }) => new URL(fileName, `file://${file}`).pathname.replace(/\/$/, ""))
    .flatMap((path) => [".ts", ".tsx", "/index.ts", "/index.tsx"].map((suffix) => path + suffix))
    .filter((path) => path in sources);
}

function findCycles(sources: Sources): string[] {
  const cycles: string[] = [];
  const visited = new Set<string>();
  const visit = (file: string, importers: string[]): void => {
    if (importers.includes(file)) cycles.push([...importers.slice(importers.indexOf(file)), file].join(" > "));
    if (visited.has(file)) return;
    visited.add(file);
    for (const imported of listImports(sources, file)) visit(imported, [...importers, file]);
  };
  for (const file of Object.keys(sources)) visit(file, []);
  return cycles;
}

test("a cycle of a dynamic import and an imported type is detected", () => {
  const sources = { "/a.ts": 'import("./b");', "/b/index.tsx": 'import type { A } from "../a";' };
  expect(findCycles(sources)).toEqual(["/a.ts > /b/index.tsx > /a.ts"]);
});

test("the modules have no import cycles", () => {
  const sources = import.meta.glob<string>("/src/**/*.{ts,tsx}", { query: "?raw", import: "default", eager: true });
  expect(listImports(sources, "/src/pages.ts")).toContain("/src/overview/index.tsx");
  expect(findCycles(sources)).toEqual([]);
}, 60_000);
