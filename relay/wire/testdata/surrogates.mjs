// Generates vectors/surrogates.json: node surrogates.mjs > vectors/surrogates.json
import { createPrivateKey, sign } from "node:crypto";
import { readFileSync } from "node:fs";

const load = (name) => JSON.parse(readFileSync(new URL(`vectors/${name}.json`, import.meta.url)));

function canonical(v) {
  if (Array.isArray(v)) return `[${v.map(canonical)}]`;
  if (v === null || typeof v !== "object") return JSON.stringify(v);
  return `{${Object.keys(v).sort().map((k) => `${JSON.stringify(k)}:${canonical(v[k])}`)}}`;
}

function signAs(host, value) {
  const seed = Buffer.from(load("keys").find((k) => k.name === host).private_key, "base64");
  const key = Buffer.concat([Buffer.from("302e020100300506032b657004220420", "hex"), seed]);
  return sign(null, Buffer.from(canonical(value)), createPrivateKey({ key, format: "der", type: "pkcs8" })).toString("base64");
}

const high = "😀"[0], low = "😀"[1];
const cut = (units) => ("x".repeat(units - 1) + "😀").slice(0, units);

const inputs = String.raw`\ud83d \uD83D \ud83e \ufffd \ude00 \ud83d\ude00 \ude00\ud83d \ud83d\ud83d\ude00 \ud83d\ude00\ude00
  \ud83d\u0041 \ud83d\n \ud83d😀 \\ud83d \ud83d\\ude00 \ud83d\uffff \ud7ff \ud800 \udfff \ue000 a\ud83db`.split(/\s+/).map((s) => `"${s}"`);
const strings = inputs.map((input) => {
  const s = JSON.parse(input);
  return { input, canonical: canonical(s), display: s.toWellFormed(), units: s.length, lone: !s.isWellFormed() };
});
const names = Object.fromEntries(inputs.map((s, i) => [JSON.parse(s), i]));

const { sig, ...envelope } = load("envelope").sealed;
Object.assign(envelope, { subject: cut(200), refs: [low + " ref"], [high]: 1, "\ud83e": 2, "\ufffd": names });
Object.assign(envelope.meta, { tags: [high], project: cut(300) });
envelope.sig = { ...sig, value: signAs("work", envelope) };

const rec = {
  v: 1, type: "receipt", msg: envelope.id, recipient: "reviewer@home", state: "acked",
  at: envelope.ts, note: cut(500), did: low + " did", seq: 1,
};

const method = "POST", path = "/v1/relay/messages", ts = "1790000000000";
const body = JSON.stringify({ envelopes: [envelope] });

console.log(JSON.stringify({
  strings,
  object: { input: JSON.stringify(names), canonical: canonical(names) },
  envelope: JSON.stringify(envelope),
  receipt: JSON.stringify({ rec, sig: signAs("home", rec) }),
  hop: { method, path, ts, body, sig: signAs("work", { method, path, ts, body: `${method}:${path}:${ts}:${body}` }) },
}, null, 1));
