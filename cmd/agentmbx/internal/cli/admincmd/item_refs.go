package admincmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits on the items read from stdin.
const (
	maxRefLine = 64 << 10
	maxRefs    = 100_000
)

// refArgs checks the arguments that name items: pairs of TARGET and SEQ, or "-".
func refArgs(cmd *cobra.Command, args []string) error {
	switch {
	case len(args) == 0:
		return fmt.Errorf("no items were given: pass TARGET SEQ pairs, or - to read items from stdin; see %s -h", cmd.CommandPath())
	case len(args) == 1 && args[0] == "-":
		return nil
	case len(args)%2 == 1:
		return fmt.Errorf("SEQ is missing after %q: pass TARGET SEQ pairs, or - alone; see %s -h", args[len(args)-1], cmd.CommandPath())
	}
	for i := 1; i < len(args); i += 2 {
		if _, err := parseSeq(args[i]); err != nil {
			return err
		}
	}
	return nil
}

func parseSeq(text string) (int64, error) {
	seq, err := strconv.ParseInt(text, 10, 64)
	if err != nil || seq < 1 {
		return 0, errkind.Usage(fmt.Errorf("SEQ is %s: must be a positive integer; see agentmbx relay admin items", cmdutil.QuoteValue(text)))
	}
	return seq, nil
}

// resolveRefs resolves TARGET SEQ pairs to references that include each item's ID. Items
// that do not exist are returned in gone.
func resolveRefs(ctx context.Context, e cmdutil.Streams, svc admin.API, args []string) (refs []relay.ItemRef, gone []relay.Outcome, err error) {
	keys := map[string]wire.PublicKey{}
	for i := 0; i+1 < len(args); i += 2 {
		key, known := keys[args[i]]
		if !known {
			h, err := findKeyToChange(ctx, e, svc, args[i])
			if err != nil {
				return nil, nil, err
			}
			key, keys[args[i]] = h.Key, h.Key
		}
		seq, err := parseSeq(args[i+1])
		if err != nil {
			return nil, nil, err
		}
		it, err := svc.Item(ctx, relay.ItemRef{Target: key, Seq: seq})
		switch {
		case admin.Kind(err) == "NOT_FOUND":
			gone = append(gone, relay.Outcome{ItemRef: relay.ItemRef{Target: key, Seq: seq}, Problem: relay.ProblemGone})
		case err != nil:
			return nil, nil, classify.Admin(err)
		case !slices.Contains(refs, it.ItemRef):
			refs = append(refs, it.ItemRef)
		}
	}
	return refs, gone, nil
}

// refLine holds the fields that identify an item in a line of `items list` or `quarantine list`.
type refLine struct {
	refFields
	Kind string     `json:"kind"`
	Item *refFields `json:"item"`
}

type refFields struct {
	Target *wire.PublicKey `json:"target"`
	Seq    *int64          `json:"seq"`
	ID     *string         `json:"id"`
}

// readRefs reads the output of `items list --json-lines` or `quarantine list --json-lines`
// and drops duplicates. It fails if the input is empty or a line does not identify an item.
func readRefs(in io.Reader) (refs []relay.ItemRef, err error) {
	from := &listReader{r: input.NewReader(in)}
	sc := bufio.NewScanner(from)
	sc.Buffer(make([]byte, 4096), maxRefLine)
	seen := map[store.ItemMark]string{}
	n := 0
	for sc.Scan() && sc.Err() == nil {
		n++
		line := input.Trim(sc.Text())
		if line == "" {
			continue
		}
		ref, err := parseRef([]byte(line))
		if err != nil {
			return nil, errkind.Usage(fmt.Errorf("line %d on stdin %w; nothing was done", n, err))
		}
		from.sinceEntry = 0
		position := store.ItemMark{Target: ref.Target, Seq: ref.Seq}
		switch id, repeated := seen[position]; {
		case repeated && id != ref.ID:
			return nil, errkind.Usage(fmt.Errorf("line %d on stdin repeats an earlier target and seq with a different id: list the items again; nothing was done", n))
		case repeated:
			continue
		}
		if len(refs) == maxRefs {
			return nil, errkind.Usage(fmt.Errorf("stdin has more than %d items: pass fewer at a time; nothing was done", maxRefs))
		}
		seen[position] = ref.ID
		refs = append(refs, ref)
	}
	if errors.Is(sc.Err(), bufio.ErrTooLong) {
		return nil, errkind.Usage(fmt.Errorf("line %d on stdin is longer than %d bytes; nothing was done", n+1, maxRefLine))
	}
	if err := sc.Err(); err != nil || len(refs) > 0 {
		return refs, err
	}
	// Empty input is an error, because the command before the pipe may have failed.
	return nil, errkind.NotFound(errors.New("no items on stdin: nothing was done"))
}

var errNoRef = errors.New("is not an item: expected JSON with target, seq and id, as printed by agentmbx relay admin items list --json-lines")

func parseRef(line []byte) (ref relay.ItemRef, err error) {
	var l refLine
	if bad, ok := errors.AsType[*input.FieldError](input.JSON(line, &l)); ok {
		return ref, fmt.Errorf("%w (%s)", errNoRef, bad.Text)
	}
	f := l.refFields
	switch {
	case l.Kind == admin.QuarantineRefused && l.Item == nil && f.Target == nil:
		return ref, errors.New("is a refused push, not an item: list with --kind held")
	case l.Item != nil:
		f = *l.Item
	}
	if f.Target == nil || f.Seq == nil || f.ID == nil || *f.Seq < 1 || !wire.ValidItemID(*f.ID) {
		return ref, errNoRef
	}
	return relay.ItemRef{Target: *f.Target, Seq: *f.Seq, ID: *f.ID}, nil
}
