package admincmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// serviceStub is an admin service with scripted results.
type serviceStub struct {
	admin.API // nil, so other methods panic
	hold      func(admin.ItemAction) (admin.ItemResult, error)
}

func (d serviceStub) Hold(_ context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return d.hold(a)
}

func refLines(refs []relay.ItemRef) string {
	var b strings.Builder
	for i, r := range refs {
		line := fmt.Sprintf(`{"target":"%s","seq":%d,"id":"%s","bytes":3}`, r.Target, r.Seq, r.ID)
		if i%2 == 1 { // the format of quarantine list
			line = fmt.Sprintf(`{"kind":"held","item":%s}`, line)
		}
		b.WriteString(line + "\n")
	}
	return b.String()
}

func someRefs(n int) []relay.ItemRef {
	keys := []wire.PublicKey{wiretest.NewHost("a").Pub(), wiretest.NewHost("b").Pub()}
	refs := make([]relay.ItemRef, n)
	for i := range refs {
		refs[i] = relay.ItemRef{Target: keys[i%2], Seq: int64(i + 1), ID: fmt.Sprintf("id-%d", i)}
	}
	return refs
}

// readRefs keeps the input order and drops duplicates.
func TestReadRefs(t *testing.T) {
	refs := someRefs(5)
	got, err := readRefs(strings.NewReader("\n" + refLines(refs) + refLines(refs[:2])))
	if err != nil || len(got) != len(refs) {
		t.Fatalf("got %d items, %v; want %d", len(got), err, len(refs))
	}
	for i := range refs {
		if got[i] != refs[i] {
			t.Errorf("item %d: got %v; want %v", i, got[i], refs[i])
		}
	}
}

// Empty input is an error, because the command before the pipe may have failed.
func TestReadRefsNone(t *testing.T) {
	for _, in := range []string{"", "\n", " \n\r\n\t"} {
		refs, err := readRefs(strings.NewReader(in))
		if err == nil || cmdutil.ExitCode(err) != cmdutil.CodeNotFound || refs != nil || !strings.Contains(err.Error(), "no items on stdin") {
			t.Errorf("%q: got %v, %v; want none, not found", in, refs, err)
		}
	}
}

// One invalid line rejects the whole input, and the error gives its line number.
func TestReadRefsBad(t *testing.T) {
	good := refLines(someRefs(1))
	key := someRefs(1)[0].Target
	tests := []struct{ name, line, want string }{
		{"no JSON", "laptop 17", "line 2 on stdin is not an item"},
		{"two values", strings.TrimSpace(good) + strings.TrimSpace(good), "line 2 on stdin is not an item"},
		{"no id", fmt.Sprintf(`{"target":"%s","seq":4}`, key), "line 2 on stdin is not an item"},
		{"no target", `{"seq":4,"id":"x"}`, "line 2 on stdin is not an item"},
		{"seq 0", fmt.Sprintf(`{"target":"%s","seq":0,"id":"x"}`, key), "line 2 on stdin is not an item"},
		{"seq too large", fmt.Sprintf(`{"target":"%s","seq":9223372036854775808,"id":"x"}`, key), "line 2 on stdin is not an item"},
		{"invalid key", `{"target":"AAAA","seq":4,"id":"x"}`, "line 2 on stdin is not an item"},
		{"duplicate JSON field", fmt.Sprintf(`{"target":"%s","seq":4,"seq":5,"id":"x"}`, key), "line 2 on stdin is not an item"},
		{"a refused push", `{"kind":"refused","refusal":{"id":3}}`, "line 2 on stdin is a refused push"},
		{"too long", `{"x":"` + strings.Repeat("x", maxRefLine) + `"}`, "line 2 on stdin is longer than 65536 bytes"},
		{"another id", strings.Replace(good, "id-0", "id-1", 1), "line 2 on stdin repeats an earlier target and seq with a different id"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			line := tt.line
			in := good + line + "\n"
			if tt.name == "another id" {
				in = refLinesOf(good, line)
			}
			refs, err := readRefs(strings.NewReader(in))
			if err == nil || cmdutil.ExitCode(err) != cmdutil.CodeUsage || refs != nil || !strings.HasPrefix(err.Error(), tt.want) || !strings.HasSuffix(err.Error(), "nothing was done") {
				t.Errorf("got %v, %v; want none, and %q", refs, err, tt.want)
			}
		})
	}
}

func refLinesOf(lines ...string) string {
	var b strings.Builder
	for _, l := range lines {
		b.WriteString(strings.TrimSpace(l) + "\n")
	}
	return b.String()
}

// FuzzReadRefs checks that any input is either rejected or yields valid references that
// survive a round trip.
func FuzzReadRefs(f *testing.F) {
	f.Add(refLines(someRefs(3)))
	f.Add(`{"kind":"refused","refusal":{"id":3}}`)
	f.Add("{\"item\":{\"target\":null}}\n\r\n[]\n")
	f.Fuzz(func(t *testing.T, in string) {
		refs, err := readRefs(strings.NewReader(in))
		if err != nil {
			if len(refs) > 0 {
				t.Errorf("got %d items and %v; want none", len(refs), err)
			}
			return
		}
		repeated, err := readRefs(strings.NewReader(refLines(refs)))
		if err != nil || len(repeated) != len(refs) {
			t.Fatalf("read again: got %d items, %v; want %d", len(repeated), err, len(refs))
		}
		for i, r := range refs {
			if r.Seq < 1 || !wire.ValidItemID(r.ID) || repeated[i] != r {
				t.Errorf("got %v, then %v; want an item, the same twice", r, repeated[i])
			}
		}
	})
}

// Items are sent in batches and all are counted. If a batch fails, the earlier results are
// still reported.
func TestItemActionInBatches(t *testing.T) {
	refs := someRefs(2*relay.MaxItems + 7)
	slices.SortFunc(refs, relay.ItemRef.Compare)
	refs[3].ID = "gone"
	var sizes []int
	fail := false
	svc := serviceStub{hold: func(a admin.ItemAction) (r admin.ItemResult, err error) {
		sizes = append(sizes, len(a.Items))
		if fail && len(sizes) == 2 {
			return r, fmt.Errorf("%w: read-only", errkind.ErrRefused)
		}
		for _, ref := range a.Items {
			o := relay.Outcome{ItemRef: ref, Done: ref.ID != "gone"}
			if o.Done {
				r.Done++
			} else {
				r.Failed++
				o.Problem = relay.ProblemGone
			}
			r.Outcomes = append(r.Outcomes, o)
		}
		return r, nil
	}}
	run := func() (string, error) {
		var out, errw bytes.Buffer
		sizes = nil
		err := runAndPrint(t.Context(), cmdutil.Streams{In: strings.NewReader(""), Out: &out, Err: &errw}, svc, holdAction, &cmdutil.ActionFlags{Yes: true, Reason: "x"}, refs)
		return out.String(), err
	}
	out, err := run()
	if fmt.Sprint(sizes) != "[500 500 7]" || cmdutil.ExitCode(err) != cmdutil.CodeFailed || !strings.HasSuffix(out, "held 1006 of 1007 items; 1 gone\n") || strings.Count(out, "\n") != 2 {
		t.Errorf("got calls of %v, %v, %q; want 500, 500 and 7, code 1, and one line for the one that is gone", sizes, err, out)
	}
	fail = true
	out, err = run()
	if cmdutil.ExitCode(err) != cmdutil.CodeRefused || !strings.Contains(err.Error(), "500 of 1007 items were processed before the error") || !strings.HasSuffix(out, "held 499 of 1007 items; 1 gone; 507 not tried\n") {
		t.Errorf("cut short: got %v, %q; want code 3 and what was done before", err, out)
	}
}

// runHold runs the hold action on refs, with do handling each call to the service.
func runHold(t *testing.T, f cmdutil.ActionFlags, refs []relay.ItemRef, do func(call int, a admin.ItemAction) (admin.ItemResult, error)) (out, errw string, err error) {
	t.Helper()
	var o, w bytes.Buffer
	calls := 0
	svc := serviceStub{hold: func(a admin.ItemAction) (admin.ItemResult, error) { calls++; return do(calls, a) }}
	f.Reason = "x"
	err = runAndPrint(t.Context(), cmdutil.Streams{In: strings.NewReader(""), Out: &o, Err: &w}, svc, holdAction, &f, refs)
	return o.String(), w.String(), err
}

// doneOutcomes returns a result in which the first n items are done and the rest are deferred.
func doneOutcomes(a admin.ItemAction, n int) (r admin.ItemResult) {
	for i, ref := range a.Items {
		o := relay.Outcome{ItemRef: ref, Done: i < n}
		if !o.Done {
			o.Problem = relay.ProblemLater
		}
		r.Outcomes = append(r.Outcomes, o)
	}
	r.Done, r.Failed = n, len(a.Items)-n
	return r
}

// Items are processed in queue order whatever the input order, and deferred items go into
// the next call.
func TestItemActionKeepsOrder(t *testing.T) {
	refs := someRefs(relay.MaxItems + 20)
	rand.Shuffle(len(refs), func(i, j int) { refs[i], refs[j] = refs[j], refs[i] })
	var done []relay.ItemRef
	out, _, err := runHold(t, cmdutil.ActionFlags{Yes: true}, refs, func(_ int, a admin.ItemAction) (admin.ItemResult, error) {
		n := min(len(a.Items), 300)
		done = append(done, a.Items[:n]...)
		return doneOutcomes(a, n), nil
	})
	if err != nil || out != "held 520 of 520 items\n" || len(done) != 520 || !slices.IsSortedFunc(done, relay.ItemRef.Compare) {
		t.Errorf("got %v, %q, %d items, sorted %v; want all of them once, by target and seq", err, out, len(done), slices.IsSortedFunc(done, relay.ItemRef.Compare))
	}
	if _, _, err := runHold(t, cmdutil.ActionFlags{Yes: true}, refs, func(_ int, a admin.ItemAction) (admin.ItemResult, error) { return doneOutcomes(a, 0), nil }); err == nil {
		t.Error("a service that does nothing: got no error; want one")
	}
}

// A dry run warns if it needed more than one batch.
func TestDryRunInBatches(t *testing.T) {
	for n, want := range map[int]bool{relay.MaxItems: false, relay.MaxItems + 1: true} {
		_, errw, err := runHold(t, cmdutil.ActionFlags{DryRun: true}, someRefs(n), func(_ int, a admin.ItemAction) (admin.ItemResult, error) { return doneOutcomes(a, len(a.Items)), nil })
		if got := strings.Contains(errw, "the dry run used 2 batches of at most 500 items and 8 MiB, each rolled back before the next: later batches may differ in a real run\n"); err != nil || got != want {
			t.Errorf("%d items: got %q, %v; want a warning: %v", n, errw, err, want)
		}
	}
}

// If a later batch fails, the counts of done, unknown and untried items add up to the total.
func TestItemActionFailsMidway(t *testing.T) {
	refs := someRefs(2*relay.MaxItems + 7)
	for _, tt := range []struct {
		name              string
		fails             error
		code              int
		unknown, notTried int
		last              string
	}{
		{"the relay is gone", errors.New("connection reset"), cmdutil.CodeFailed, 500, 7, "held 500 of 1007 items; 500 unknown; 7 not tried\n"},
		{"refused as a whole", fmt.Errorf("%w: read-only", errkind.ErrRefused), cmdutil.CodeRefused, 0, 507, "held 500 of 1007 items; 507 not tried\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			do := func(call int, a admin.ItemAction) (admin.ItemResult, error) {
				if call == 2 {
					return admin.ItemResult{}, tt.fails
				}
				return doneOutcomes(a, len(a.Items)), nil
			}
			out, _, err := runHold(t, cmdutil.ActionFlags{Yes: true}, refs, do)
			if cmdutil.ExitCode(err) != tt.code || out != tt.last {
				t.Errorf("got %v, %q; want code %d, %q", err, out, tt.code, tt.last)
			}
			out, _, err = runHold(t, cmdutil.ActionFlags{Yes: true, JSON: true}, refs, do)
			var doc struct {
				Done, Failed, Unknown *int
				NotTried              *int `json:"not_tried"`
			}
			if e := json.Unmarshal([]byte(out), &doc); e != nil || cmdutil.ExitCode(err) != tt.code || doc.Unknown == nil || *doc.Unknown != tt.unknown ||
				doc.NotTried == nil || *doc.NotTried != tt.notTried || *doc.Done != 500 || *doc.Failed != 0 {
				t.Errorf("as JSON: got %v, %q, %v; want code %d, %d unknown, %d not tried", err, out, e, tt.code, tt.unknown, tt.notTried)
			}
		})
	}
}

// Without --yes or a terminal, the action does not run.
func TestItemActionNotConfirmed(t *testing.T) {
	var out, errw bytes.Buffer
	svc := serviceStub{hold: func(admin.ItemAction) (r admin.ItemResult, err error) { return r, errors.New("it was done") }}
	err := runAndPrint(t.Context(), cmdutil.Streams{In: strings.NewReader("y\n"), Out: &out, Err: &errw}, svc, holdAction, &cmdutil.ActionFlags{Reason: "x"}, someRefs(12))
	if cmdutil.ExitCode(err) != cmdutil.CodeUsage || out.Len() > 0 || !strings.HasPrefix(errw.String(), "hold 12 items in 2 queues, because: x\n") || !strings.HasSuffix(errw.String(), "  and 2 more\n") {
		t.Errorf("got %v, %q, %q; want code 2 and what would be done", err, out.String(), errw.String())
	}
}

func runAndPrint(ctx context.Context, e cmdutil.Streams, svc admin.API, action itemAction, f *cmdutil.ActionFlags, refs []relay.ItemRef) error {
	r, err := runItemAction(ctx, e, svc, action, f, refs, nil)
	if err != nil {
		return err
	}
	return r.Write(e, f.JSON)
}
