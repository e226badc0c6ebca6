import { expect, test } from "vitest";
import type { Project, ProjectVariable } from "./requests";
import { lacksRequiredValue, listSamplePasswords } from "./values";

function provide(name: string, typed?: string, inFile?: string) {
  const toMap = (value?: string) => new Map(value === undefined ? [] : [[name, value]]);
  return { typed: toMap(typed), dotenv: toMap(inFile) };
}

type Case = [variable: Partial<ProjectVariable>, typed: string | undefined, inFile: string | undefined, is: boolean];

test.each<Case>([
  [{}, "", undefined, true],
  [{}, "a", "", false],
  [{}, "", "a", false],
  [{ Source: "cluster" }, "", undefined, false],
  [{ Source: "cluster" }, "", "", true],
])("required %j, typed %j, in the file %j: lacks a value is %s", (variable, typed, inFile, is) => {
  expect(lacksRequiredValue({ Name: "A", Required: true, ...variable }, provide("A", typed, inFile))).toBe(is);
});

test.each<Case>([
  [{ Default: "postgres" }, "", undefined, true],
  [{ Default: "postgres" }, "", "", true],
  [{ Default: "postgres" }, "long", undefined, false],
  [{ Default: "postgres", Source: "cluster" }, "", undefined, false],
  [{ Source: ".env" }, "", undefined, true],
  [{}, "", "change-me", true],
  [{}, "long", "change-me", false],
  [{}, "", undefined, false],
  [{ Name: "PORT", Default: "80" }, "", undefined, false],
  [{ Name: "DATABASE_URL", Default: "postgres://app:app@db/app" }, "", undefined, true],
])("password %j, typed %j, in the file %j: is a sample is %s", (variable, typed, inFile, is) => {
  const { Name = "DB_PASSWORD" } = variable;
  const Examples = [{ File: ".env.example", Name, Value: "change-me" }];
  const project = { Variables: [{ ...variable, Name }], Examples } as Project;
  expect(listSamplePasswords(project, provide(Name, typed, inFile))).toEqual(is ? [Name] : []);
});
