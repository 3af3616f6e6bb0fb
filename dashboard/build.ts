// Writes the dashboard as one page, and its content security policy, into the directory that is the argument.
// The policy names the page's script and style by their hashes, so that nothing else can run.

import { createHash } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { buildSync } from "esbuild";

const COMPRESSED_BYTES_MAX = 150_000;
const LIBRARIES = ["preact", "@preact/signals", "uplot"];

function bundle(entry: string): string {
  const { outputFiles } = buildSync({
    entryPoints: [entry],
    bundle: true,
    minify: true,
    write: false,
    format: "esm",
    target: "es2023",
    legalComments: "none",
    lineLimit: 500,
  });
  const text = outputFiles.map((file) => file.text).join("");
  if (/<!--|<\/(script|style)/i.test(text)) throw new Error(`${entry} cannot be put into a page`);
  return text;
}

function hash(text: string): string {
  return `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
}

function license(library: string): string {
  return `${library}\n\n${readFileSync(`node_modules/${library}/LICENSE`, "utf8").trim()}`;
}

const directory = process.argv[2] ?? "";
const script = bundle("src/main.tsx");
const style = bundle("src/styles/main.css");
const parts: Record<string, string> = {
  script: `<script type="module">${script}</script>`,
  style: `<style>${style}</style>`,
  licenses: `<!--\n${LIBRARIES.map(license).join("\n\n")}\n-->`,
};
const page = readFileSync("src/index.html", "utf8").replace(
  /<!-- (\w+) -->/g,
  (_, name: string) => parts[name] ?? "",
);
const policy = [
  "default-src 'none'",
  `script-src ${hash(script)}`,
  `style-src ${hash(style)}`,
  "connect-src 'self'",
  "img-src data:",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
];
const compressed = gzipSync(page).length;
if (compressed > COMPRESSED_BYTES_MAX) throw new Error(`the page has ${compressed} bytes in gzip`);
mkdirSync(directory, { recursive: true });
writeFileSync(`${directory}/index.html`, page);
writeFileSync(`${directory}/policy.txt`, policy.join("; "));
console.log(`${page.length} bytes, ${compressed} in gzip`);
