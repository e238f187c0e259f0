import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { test } from "node:test";

// The test reads the sources, because the compiler removes type-only imports.
const src = join(__dirname, "../../src");

/** Returns the handwritten modules that a module imports or re-exports. */
function importsOf(name: string): string[] {
  const source = readFileSync(join(src, `${name}.ts`), "utf8");
  const matches = source.matchAll(/(?:from |import |import\(|require\()"\.\/?([\w-]*)(?:\.js)?"/g);
  return Array.from(matches, (match) => match[1] || "index");
}

test("the modules have no import cycle", () => {
  const checked = new Set<string>();
  function visit(name: string, importers: string[]): void {
    const path = [...importers, name];
    assert.ok(!importers.includes(name), `import cycle: ${path.join(" -> ")}`);
    if (checked.has(name)) return;
    checked.add(name);
    for (const imported of importsOf(name)) visit(imported, path);
  }

  assert.ok(importsOf("index").includes("client"), "importsOf does not recognize the imports");
  for (const file of readdirSync(src)) {
    if (file.endsWith(".ts")) visit(basename(file, ".ts"), []);
  }
});
