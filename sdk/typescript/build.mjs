// Compiles src into dist, as ES modules and as CommonJS.
// npm runs this script when a project installs this directory, and does not install the compiler first.

import { execSync } from "node:child_process";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import process from "node:process";

process.chdir(import.meta.dirname);
/** @param {string} command */
const run = (command) => execSync(command, { stdio: ["ignore", 2, 2] });

if (!existsSync("node_modules/typescript")) {
  // The options override those that an outer npm passes on in variables.
  run("npm ci --prefix . --global=false --include=dev --include=optional --ignore-scripts");
}
const tsc = "node node_modules/typescript/bin/tsc --project tsconfig.dist.json";
rmSync("dist", { recursive: true, force: true });
run(tsc);
run(`${tsc} --outDir dist/cjs --module commonjs --verbatimModuleSyntax false`);
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs", "sideEffects": false }\n');
