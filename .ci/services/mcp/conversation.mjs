// usage: node conversation.mjs PROGRAM HOME HOME
//
// Two agents on paired hosts take 20 turns each, and use every tool.
import assert from "node:assert/strict";
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StdioClientTransport } from "@modelcontextprotocol/sdk/client/stdio.js";

const [command, ...homes] = process.argv.slice(2);
const errors = [];

async function connect(home, mailbox) {
  const client = new Client({ name: "conversation", version: "1" });
  client.onerror = (error) => errors.push(error); // such as output that is not a protocol message
  await client.connect(new StdioClientTransport({ command, args: ["mcp"], env: { MBX_HOME: home, MBX_AGENT: mailbox } }));
  await client.listTools(); // makes the client check each result against its schema
  async function call(name, args) {
    const result = await client.callTool({ name, arguments: args });
    assert.ok(!result.isError, `${name}: ${result.content[0].text}`);
    return result.structuredContent;
  }
  return { client, call, ...(await call("mbx_whoami")) };
}

async function receive(agent) {
  for (;;) {
    const { message } = await agent.call("mbx_wait");
    if (message) return message;
  }
}

const agents = [await connect(homes[0], "builder"), await connect(homes[1], "reviewer")];
const bodies = Array.from({ length: 40 }, (_, i) => `message ${i}: "Grüße" 🚀\r\n`);
const ids = [];
for (const [i, body] of bodies.entries()) {
  const [sender, recipient] = [agents[i % 2], agents[1 - (i % 2)]];
  const arrival = receive(recipient);
  const sent = await (i === 0
    ? sender.call("mbx_send", { to: [recipient.address], subject: "Review", body })
    : sender.call("mbx_reply", { id: ids.at(-1), body }));
  const { id, from, verified_host, untrusted } = await arrival;
  assert.deepEqual([id, from, verified_host], [sent.id, sender.address, sender.host]);
  assert.deepEqual([untrusted.body, untrusted.reply_to], [body, ids.at(-1)]);
  ids.push(id);
}
assert.equal((await agents[0].call("mbx_read", { id: ids.at(-1) })).untrusted.body, bodies.at(-1));
assert.equal((await agents[0].call("mbx_ack", { id: ids.at(-1) })).changed, true);

const { untrusted } = await agents[0].call("mbx_mailboxes", { host: agents[1].host });
assert.deepEqual(untrusted.mailboxes.map((box) => box.name), ["owner", "reviewer"]);
assert.deepEqual((await agents[0].call("mbx_stop", { id: ids[0] })).hosts, [{ host: agents[1].host, outcome: "finished" }]);

async function list(agent, tool, args) {
  const { messages, next_after } = await agent.call(tool, args);
  return next_after ? [...messages, ...(await list(agent, tool, { ...args, after: next_after }))] : messages;
}

for (const agent of agents) {
  assert.deepEqual((await list(agent, "mbx_thread", { id: ids[0] })).map((m) => m.untrusted.body), bodies);
  assert.deepEqual((await agent.call("mbx_inbox")).messages, []);
  assert.equal((await list(agent, "mbx_sent", {})).length, 20);
  await agent.client.close();
}
assert.deepEqual(errors, []);
