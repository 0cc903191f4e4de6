package compat

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestMCP has the same conversation with the release and with the working tree.
func TestMCP(t *testing.T) {
	t.Parallel()
	requireIntended(t, mcpChanges(t))
}

func TestChangedValues(t *testing.T) {
	t.Parallel()
	released := decode(t, `{"state": "acked", "count": 1, "refs": ["a", "b"], "rows": [1], "body": "text"}`)
	changed := decode(t, `{"state": "read", "count": "1", "refs": ["b", "a"], "rows": [1, 2], "added": true}`)
	want := []string{".body: is missing", ".count: got a string; want a json.Number", ".refs.0: got b; want a", ".refs.1: got a; want b",
		".rows: got 2 rows; want 1", ".state: got read; want acked"}
	if got := changedValues("", changed, released); !slices.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
}

// mcpChanges lists what a client of the release would find changed.
func mcpChanges(t *testing.T) (changes []string) {
	before, after := converse(t, release), converse(t, current)
	for _, step := range slices.Sorted(maps.Keys(before.steps)) {
		for _, change := range changedValues("", after.steps[step], before.steps[step]) {
			changes = append(changes, step+": "+strings.TrimPrefix(change, "."))
		}
	}
	for _, tool := range before.tools.without(before.called) {
		t.Errorf("the conversation does not call %s", tool)
	}
	for _, argument := range after.required.without(before.required) {
		if tool, _, _ := strings.Cut(argument, " "); before.tools[tool] {
			changes = append(changes, "newly required: "+argument)
		}
	}
	return changes
}

// A partLength is the length of a body's first part. That fills the rest of a result, so it varies by
// a few bytes with the trailing zeros of the times.
type partLength int

// changedValues is like differences, but the types of values and the order of lists count.
func changedValues(path string, got, want any) (changes []string) {
	if got == nil && want != nil {
		return []string{path + ": is missing"}
	}
	if reflect.TypeOf(got) != reflect.TypeOf(want) {
		return []string{fmt.Sprintf("%s: got a %T; want a %T", path, got, want)}
	}
	switch want := want.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(want)) {
			changes = append(changes, changedValues(path+"."+key, got.(map[string]any)[key], want[key])...)
		}
	case []any:
		rows := got.([]any)
		if len(rows) != len(want) {
			return []string{fmt.Sprintf("%s: got %d rows; want %d", path, len(rows), len(want))}
		}
		for i := range want {
			changes = append(changes, changedValues(fmt.Sprint(path, ".", i), rows[i], want[i])...)
		}
	case partLength:
		if difference := got.(partLength) - want; max(difference, -difference) > 16 {
			changes = append(changes, fmt.Sprintf("%s: got about %d; want about %d", path, got, want))
		}
	default:
		if got != want {
			changes = append(changes, fmt.Sprintf("%s: got %s; want %s", path, abbreviate(got), abbreviate(want)))
		}
	}
	return changes
}

func abbreviate(v any) string {
	text := fmt.Sprint(v)
	if len(text) > 100 {
		return fmt.Sprintf("%.40s… (%d bytes)", text, len(text))
	}
	return text
}

// A conversation is what one build did in the script of converse.
type conversation struct {
	host
	steps         map[string]any    // by name
	idNames       map[string]string // the step that first returned each message ID
	tools, called set
	required      set // a tool's name, a space and an argument
}

// converse runs the script. Each step's effects are complete when it returns, because both mailboxes
// are on one host. Add a step whose result may change in a thread of its own, near the end, so that
// the change does not spread to other steps.
func converse(t *testing.T, b build) *conversation {
	c := &conversation{host: newHost(t, b, "alpha"), steps: map[string]any{}, idNames: map[string]string{}, tools: set{}, called: set{}, required: set{}}
	c.run("mailbox add lead")
	c.run("mailbox add tester")
	daemon := c.startDaemon() // without one, a wait returns at once
	defer daemon.stop()
	lead, tester := c.startMCP("lead"), c.startMCP("tester")
	eventually(t, func() error {
		if at(lead.callTool("mbx_whoami", `{}`), "result.structuredContent.daemon_runs") != true {
			return errors.New("the daemon does not run")
		}
		return nil
	})
	c.recordTools(lead)
	c.completeTask(lead, tester)
	c.listAndLease(lead, tester)
	c.makeMistakes(lead)
	c.sendLargeMail(lead, tester)
	c.reportProgress(lead, tester)
	c.stopTasks(lead, tester)
	c.listMailboxes(lead, newHost(t, b, "beta"), daemon)
	return c
}

func (c *conversation) completeTask(lead, tester *mcpClient) {
	c.call("whoami", lead, "mbx_whoami", `{}`)
	c.call("empty inbox", tester, "mbx_inbox", `{}`)
	c.wait("wait without mail", tester, "", 1)
	task := c.call("send a task", lead, "mbx_send", `{"to":["tester"],"subject":"Grüße ✓","body":"Test <this>, @tester.\n\"Now\"",
		"kind":"task","needs_reply":true,"refs":["https://example.invalid/1"],"tags":["ci"]}`)
	c.call("whoami with mail", tester, "mbx_whoami", `{}`)
	c.call("inbox with a task", tester, "mbx_inbox", `{}`)
	c.wait("take the task", tester, "", 1)
	c.call("inbox with a lease", tester, "mbx_inbox", `{}`)
	answer := c.call("answer", tester, "mbx_reply", `{"id":%q,"body":"Passed."}`, task)
	c.call("repeat the answer", tester, "mbx_reply", `{"id":%q,"body":"Passed."}`, task)
	c.wait("take the answer", lead, task, 1)
	c.call("ack", lead, "mbx_ack", `{"id":%q,"did":"merged","note":"Thanks."}`, answer)
	c.call("repeat the ack", lead, "mbx_ack", `{"id":%q}`, answer)
	c.call("further reply", tester, "mbx_reply", `{"id":%q,"body":"Also linted.","subject":"More","ack":false}`, task)
	c.call("continue the thread", lead, "mbx_send", `{"to":["tester@alpha"],"subject":"Next","body":"Once more.","thread":%q}`, task)
	c.call("thread", lead, "mbx_thread", `{"id":%q}`, answer)
	c.call("sent task", lead, "mbx_sent", `{"id":%q}`, task)
	c.call("sent answer", tester, "mbx_sent", `{"id":%q}`, answer)
	c.call("sent list", lead, "mbx_sent", `{}`)
	c.shell("inbox of the command line", "inbox --all tester")
}

func (c *conversation) listAndLease(lead, tester *mcpClient) {
	first := c.call("send to all", lead, "mbx_send", `{"to":["*"],"subject":"All","body":"Hello."}`)
	c.call("send to one", lead, "mbx_send", `{"to":["tester"],"subject":"One","body":"Hello."}`)
	c.call("first page", tester, "mbx_inbox", `{"all":true,"limit":2}`)
	c.call("later page", tester, "mbx_inbox", `{"after":%q}`, first)
	c.call("page of sent mail", lead, "mbx_sent", `{"limit":1}`)
	c.call("read", tester, "mbx_read", `{"id":%q}`, first)
	c.call("read from an offset", tester, "mbx_read", `{"id":%q,"offset":2}`, first)
	c.call("read the details", tester, "mbx_read", `{"id":%q,"details":true}`, first)
	c.wait("lease", tester, first, 1)
	c.shell("next skips a lease", "next --mailbox tester --thread "+first)
	c.call("give back", tester, "mbx_read", `{"id":%q,"lease_seconds":0}`, first)
	c.shell("next takes what was given back", "next --mailbox tester --thread "+first)
}

func (c *conversation) makeMistakes(lead *mcpClient) {
	for _, tool := range []string{"mbx_read", "mbx_thread", "mbx_sent", "mbx_ack"} {
		c.call(tool+" with an unknown ID", lead, tool, `{"id":"01MAN81E94YYKPFA0HBJRT8ARA"}`)
	}
	c.call("reply without an ID", lead, "mbx_reply", `{"body":"Hello."}`)
	c.call("send to an unknown host", lead, "mbx_send", `{"to":["tester@nowhere"],"subject":"Lost","body":"Hello."}`)
	c.call("send an unknown kind", lead, "mbx_send", `{"to":["tester"],"subject":"Odd","body":"Hello.","kind":"poem"}`)
	c.call("unknown tool", lead, "mbx_unknown", `{}`)
	c.call("sent list after mistakes", lead, "mbx_sent", `{"limit":1}`)
	c.call("send with a string for a list", lead, "mbx_send", `{"to":"tester","subject":"Text","body":"Hello.","tags":"ci"}`)
}

func (c *conversation) sendLargeMail(lead, tester *mcpClient) {
	var refs []string
	for i := range 16 {
		refs = append(refs, fmt.Sprintf(`"https://example.invalid/organisation/repository/blob/%040d/file.go"`, i))
	}
	id := c.call("send many refs", lead, "mbx_send", `{"to":["tester"],"subject":"Refs","body":"See these.","tags":["ci"],"refs":[%s]}`, strings.Join(refs, ","))
	c.call("read many refs", tester, "mbx_read", `{"id":%q}`, id)
	for _, size := range []int{5000, 7000, 15000, 100000} {
		id := c.call(fmt.Sprint("send ", size, " bytes"), lead, "mbx_send", `{"to":["tester"],"subject":"Long","body":%q}`, strings.Repeat("some text ", size/10))
		c.call(fmt.Sprint("read ", size, " bytes"), tester, "mbx_read", `{"id":%q}`, id)
		c.call(fmt.Sprint("read ", size, " bytes with max_bytes"), tester, "mbx_read", `{"id":%q,"max_bytes":20000}`, id)
	}
}

func (c *conversation) reportProgress(lead, tester *mcpClient) {
	ask := func(subject string) string {
		return c.call("send the task "+subject, lead, "mbx_send", `{"to":["tester"],"subject":%q,"body":"Please test.","kind":"task"}`, subject)
	}
	task := ask("noted")
	c.call("status reply", tester, "mbx_reply", `{"id":%q,"body":"Working.","kind":"status"}`, task)
	c.call("read after a status reply", tester, "mbx_read", `{"id":%q}`, task)

	c.run("mailbox add asker")
	task = c.call("send a task for next", c.startMCP("asker"), "mbx_send", `{"to":["tester"],"subject":"Collect","body":"Please test.","kind":"task"}`)
	c.call("answer for next", tester, "mbx_reply", `{"id":%q,"body":"Passed."}`, task)
	c.shell("next collects an answer", "next --mailbox asker")

	task = ask("failed")
	c.call("report a failure", tester, "mbx_reply", `{"id":%q,"body":"It broke.","failed":true}`, task)
	c.wait("take the failure", lead, task, 1)

	task = ask("slow")
	c.call("progress note", tester, "mbx_reply", `{"id":%q,"body":"Working.","kind":"status","ack":false}`, task)
	c.wait("take the progress note", lead, task, 1)
	// The timeout is long, so that load cannot hide a wait that ends early.
	c.wait("wait after a progress note", lead, task, 40)
	c.call("late answer", tester, "mbx_reply", `{"id":%q,"body":"Passed."}`, task)
	c.wait("take the late answer", lead, task, 1)
}

func (c *conversation) stopTasks(lead, tester *mcpClient) {
	task := c.call("send a task to stop", lead, "mbx_send", `{"to":["tester"],"subject":"Stop","body":"Please test.","kind":"task"}`)
	c.call("stop", lead, "mbx_stop", `{"id":%q}`, task)
	c.call("repeat the stop", lead, "mbx_stop", `{"id":%q}`, task)
	c.wait("take the reply of a stop", lead, task, 1)

	task = c.call("send a task to finish", lead, "mbx_send", `{"to":["tester"],"subject":"Finish","body":"Please test.","kind":"task"}`)
	answer := c.call("answer before a stop", tester, "mbx_reply", `{"id":%q,"body":"Passed."}`, task)
	c.call("stop a finished task", lead, "mbx_stop", `{"id":%q}`, task)
	c.call("stop an answer", tester, "mbx_stop", `{"id":%q}`, answer)
}

func (c *conversation) listMailboxes(lead *mcpClient, peer host, daemon server) {
	peer.run("join", daemon.addr, textAt(c.json("pair"), "token"), "--addr", peer.startDaemon().addr)
	c.call("mailboxes of a peer", lead, "mbx_mailboxes", `{"host":"beta","timeout_seconds":45}`)
	c.call("mailboxes of an unknown host", lead, "mbx_mailboxes", `{"host":"nowhere"}`)
	peer.run("mailbox listing off")
	c.call("mailboxes of a peer that declines", lead, "mbx_mailboxes", `{"host":"beta","timeout_seconds":45}`)
}

// call records a tool's response as a step, and returns the result's ID. format gives the arguments as JSON.
func (c *conversation) call(step string, client *mcpClient, tool, format string, args ...any) (id string) {
	c.t.Helper()
	response := client.callTool(tool, fmt.Sprintf(format, args...))
	c.called[tool] = true
	result, _ := at(response, "result.structuredContent").(map[string]any)
	if id, _ = result["id"].(string); id != "" && c.idNames[id] == "" {
		c.idNames[id] = step
	}
	record := map[string]any{"isError": at(response, "result.isError") == true, "error_code": at(response, "error.code"), "content": at(response, "result.content.0.type")}
	if result != nil {
		record["text_repeats_result"] = reflect.DeepEqual(decode(c.t, textAt(response, "result.content.0.text")), result)
		// Advice for a model may be reworded, like the text of an error.
		if result["note"] != nil {
			result["note"] = "TEXT"
		}
		for i := range listAt(result, "warnings") {
			listAt(result, "warnings")[i] = "TEXT"
		}
		if body := textAt(result, "untrusted.body"); textAt(result, "next_offset") == fmt.Sprint(len(body)) {
			result["next_offset"] = partLength(len(body))
			result["untrusted"].(map[string]any)["body"] = body[:min(len(body), 1000)]
		}
		record["result"] = result
	}
	c.record(step, record)
	return id
}

// wait calls mbx_wait, and also records whether that reported a timeout before the time was up.
func (c *conversation) wait(step string, client *mcpClient, thread string, seconds int) {
	c.t.Helper()
	began := time.Now()
	c.call(step, client, "mbx_wait", `{"thread":%q,"timeout_seconds":%d}`, thread, seconds)
	record := c.steps[step].(map[string]any)
	record["timed_out_early"] = at(record, "result.timed_out") == true && time.Since(began) < time.Duration(seconds)*time.Second
}

// shell records a command as a step.
func (c *conversation) shell(step, line string) {
	c.t.Helper()
	code, output := c.try(line)
	c.record(step, map[string]any{"exit": code, "output": output})
}

func (c *conversation) record(step string, v map[string]any) {
	c.t.Helper()
	if c.steps[step] != nil {
		c.t.Fatalf("two steps are called %q", step)
	}
	c.steps[step] = c.normalise(v)
}

var (
	messageID = regexp.MustCompile(`\b[0-9A-Z]{26}\b`)
	timestamp = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z$`)
)

// normalise replaces the IDs and times in v.
func (c *conversation) normalise(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for key, child := range v {
			v[key] = c.normalise(child)
		}
	case []any:
		for i, child := range v {
			v[i] = c.normalise(child)
		}
	case string:
		return messageID.ReplaceAllStringFunc(timestamp.ReplaceAllString(v, "TIME"), func(id string) string { return "ID(" + c.idNames[id] + ")" })
	}
	return v
}

func (c *conversation) recordTools(client *mcpClient) {
	c.record("initialize", map[string]any{
		"protocol": at(client.greeting, "protocolVersion"), "capabilities": at(client.greeting, "capabilities"), "name": at(client.greeting, "serverInfo.name"),
	})
	for _, tool := range listAt(client.request("tools/list", `{}`), "result.tools") {
		name, input := textAt(tool, "name"), at(tool, "inputSchema").(map[string]any)
		c.tools[name] = true
		for _, argument := range listAt(input, "required") {
			c.required[fmt.Sprint(name, " ", argument)] = true
		}
		delete(input, "required") // an argument may become optional
		c.record("tool "+name, map[string]any{"input": schemaFacts(input), "output": schemaFacts(at(tool, "outputSchema")), "annotations": at(tool, "annotations")})
	}
	if len(c.tools) < 9 {
		c.t.Errorf("got the tools %v; want at least 9", c.tools)
	}
}

// schemaFacts returns a JSON schema without its descriptions. Its lists of names become objects,
// which may gain members.
func schemaFacts(schema any) any {
	object, ok := schema.(map[string]any)
	if !ok {
		return schema
	}
	facts := map[string]any{}
	for key, value := range object {
		switch key {
		case "description":
		case "type", "enum", "required":
			list, ok := value.([]any)
			if !ok {
				list = []any{value}
			}
			members := map[string]any{}
			for _, member := range list {
				members[fmt.Sprint(member)] = true
			}
			facts[key] = members
		default:
			facts[key] = schemaFacts(value)
		}
	}
	return facts
}
