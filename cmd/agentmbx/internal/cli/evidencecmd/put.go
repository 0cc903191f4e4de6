package evidencecmd

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

const (
	putBatchSize   = 500 // events in one transaction
	putBatchBytes  = 4 << 20
	maxSkippedLine = 64 << 20 // a longer line ends the command
)

func newEvidencePut(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "put",
		Short: "Add events to the outbox from standard input",
		Long: `Add events to the outbox. Standard input has one JSON object per line.
Convert an array with jq -c '.[]'.

An invalid line is reported on standard error with its line number and an error code.
The other lines are still written, and the exit code is 1.

An event whose event_id is already stored is skipped, so you can safely repeat the same
input. An event without an event_id gets a new ID on every run, so repeating it stores
a duplicate.`,
		Example: `  agentmbx evidence put --file evidence.db < events.jsonl
  agentmbx evidence put --dry-run < events.jsonl`,
	}
	flags := bindOutbox(cmd)
	dryRun := cmd.Flags().Bool("dry-run", false, "validate the input without opening the outbox")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		p := putCounts{errw: e.Err, DryRun: *dryRun}
		var err error
		if *dryRun {
			err = p.readEvents(cmd.Context(), e.In, nil)
		} else {
			err = flags.withProducer(cmd.Context(), func(to evidence.Producer) error { return p.readEvents(cmd.Context(), e.In, to) })
		}
		if err != nil {
			return errors.Join(err, p.partialWriteError())
		}
		return p.printSummary(e, *asJSON)
	}
	return cmd
}

// putCounts counts the outcomes of input lines. It is what `evidence put --json` prints.
type putCounts struct {
	Lines   int  `json:"lines"`
	Written int  `json:"written"`
	Known   int  `json:"known"` // already in the outbox
	Refused int  `json:"refused"`
	DryRun  bool `json:"dry_run,omitempty"`

	errw        io.Writer
	batch       []evidence.Event
	batchBytes  int
	lineNumbers []int // the input line of each event in batch
}

// readEvents reads events until EOF. It writes the pending batch before it waits for more input.
func (p *putCounts) readEvents(ctx context.Context, in io.Reader, to evidence.Producer) error {
	lines := bufio.NewReaderSize(input.NewReader(in), evidence.MaxLine+2)
	for number := 1; ; number++ {
		line, long, err := nextLine(lines)
		switch {
		case long:
			p.Lines++
			p.rejectLine(number, &evidence.RefusedError{Code: evidence.CodeBadEvent, Text: fmt.Sprintf("the line is longer than %d bytes: shorten the payload", evidence.MaxLine)})
		case p.Lines == 0 && string(bytes.TrimSpace(line)) == "[":
			p.Lines++
			p.rejectLine(number, &evidence.RefusedError{Code: evidence.CodeBadEvent, Text: "the input is a JSON array, and was not read further: convert it with jq -c '.[]'"})
			return nil
		case len(bytes.TrimSpace(line)) > 0:
			p.Lines++
			event, refusal := evidence.Parse(line)
			if refusal == nil {
				event, refusal = evidence.Check(event, time.Now())
			}
			if refusal != nil {
				p.rejectLine(number, refusal)
			} else {
				p.batch, p.lineNumbers = append(p.batch, event), append(p.lineNumbers, number)
				p.batchBytes += len(line)
			}
		}
		if err != nil || len(p.batch) == putBatchSize || p.batchBytes >= putBatchBytes || lines.Buffered() == 0 {
			if err := p.writeBatch(ctx, to); err != nil {
				return err
			}
		}
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
	}
}

// nextLine reads a line. If the line is too long, it discards the line and sets long.
func nextLine(r *bufio.Reader) (line []byte, long bool, err error) {
	line, err = r.ReadSlice('\n')
	for skipped := 0; err == bufio.ErrBufferFull; skipped += r.Size() {
		if skipped > maxSkippedLine {
			return nil, true, fmt.Errorf("stdin has no line break within %d MiB: pass one JSON object per line", maxSkippedLine>>20)
		}
		long, line = true, nil
		_, err = r.ReadSlice('\n')
	}
	return bytes.TrimPrefix(line, []byte("\ufeff")), long, err // concatenated files each have a byte order mark
}

// writeBatch writes the pending events in one transaction. If the outbox rejects the batch,
// it retries each event separately.
func (p *putCounts) writeBatch(ctx context.Context, to evidence.Producer) error {
	events, numbers := p.batch, p.lineNumbers
	p.batch, p.lineNumbers, p.batchBytes = nil, nil, 0
	if to == nil || len(events) == 0 {
		return nil
	}
	written, err := to.Put(ctx, events)
	if refusal := (*evidence.RefusedError)(nil); !errors.As(err, &refusal) {
		if err == nil {
			p.Written, p.Known = p.Written+written, p.Known+len(events)-written
		}
		return err
	}
	for i, event := range events {
		written, err := to.Put(ctx, []evidence.Event{event})
		switch refusal, refused := errors.AsType[*evidence.RefusedError](err); {
		case refused:
			p.rejectLine(numbers[i], refusal)
		case err != nil:
			return err
		default:
			p.Written, p.Known = p.Written+written, p.Known+1-written
		}
	}
	return nil
}

func (p *putCounts) rejectLine(line int, err error) {
	p.Refused++
	code := "-"
	if refusal := (*evidence.RefusedError)(nil); errors.As(err, &refusal) {
		code = refusal.Code
	}
	fmt.Fprintf(p.errw, "line %d: %s: %s\n", line, code, cmdutil.Printable(err.Error()))
}

// partialWriteError reports how many events were written before a failure. It returns nil
// if none were.
func (p *putCounts) partialWriteError() error {
	if p.Written == 0 {
		return nil
	}
	return fmt.Errorf("%s before the error: run put again with the same input; only events without an event_id will be duplicated", display.PluralOf(p.Written, "event was written", "events were written"))
}

func (p *putCounts) printSummary(e cmdutil.Streams, asJSON bool) error {
	text := fmt.Sprintf("wrote %s; skipped %d already stored", display.Plural(p.Written, "event"), p.Known)
	if p.DryRun {
		text = "would write " + display.Plural(p.Lines-p.Refused, "event")
	}
	r := cmdutil.Lines(p, text)
	if p.Refused > 0 {
		r.FailWith(fmt.Errorf("%d of %s %s refused", p.Refused, display.Plural(p.Lines, "line"), display.Agree(p.Refused, "was", "were")))
	}
	return r.Write(e, asJSON)
}

func newEvidenceSession(e cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup(&cobra.Command{
		Use:   "session",
		Short: "Mark sessions as alive or deleted",
		Long: `Mark sessions as alive or deleted. Each event names a session and a version in its
tombstone_fence. The relay delivers the event only if that session is alive at that version.`,
		Example: `  agentmbx evidence session touch s-1 --org 0f9f6d3c-7a5e-4c1b-9b0a-3f2f7f7f0001
  agentmbx evidence session delete s-1 --org 0f9f6d3c-7a5e-4c1b-9b0a-3f2f7f7f0001 --yes`,
	}, newEvidenceTouch(), newEvidenceTombstone(e))
}

func newEvidenceTouch() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "touch SESSION",
		Short: "Mark a session as alive",
		Long: `Mark a session as alive at a version. This has no effect if the session already has a
newer version or was deleted.`,
		Example: `  agentmbx evidence session touch s-1 --org 0f9f6d3c-7a5e-4c1b-9b0a-3f2f7f7f0001 --version 2`,
		Args:    cmdutil.NArgs(1, 1, "the session ID"),
	}
	cmdutil.Takes(cmd, cmdutil.Text)
	org := bindOrg(cmd)
	version := cmd.Flags().Int64("version", 1, "the session's version `number`, starting at 1")
	return onProducer(cmd).Run(func(ctx context.Context, p evidence.Producer, args []string) error {
		return p.Touch(ctx, *org, args[0], *version)
	})
}

func newEvidenceTombstone(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "delete SESSION",
		Short: "Mark a session as permanently deleted",
		Long: `Mark a session as permanently deleted. The relay stops delivering its events. When the
relay next processes an event of this session, the sink also hides the ones it already has.`,
		Example: `  agentmbx evidence session delete s-1 --org 0f9f6d3c-7a5e-4c1b-9b0a-3f2f7f7f0001 --yes`,
		Args:    cmdutil.NArgs(1, 1, "the session ID"),
	}
	cmdutil.Takes(cmd, cmdutil.Text)
	org := bindOrg(cmd)
	f := &cmdutil.ActionFlags{NoDryRun: true}
	cmd.Flags().BoolVar(&f.Yes, "yes", false, "do not ask for confirmation")
	cmdutil.Check(cmd, func(args []string) error {
		return f.Confirm(e, fmt.Sprintf("delete the session %s of %s", args[0], *org), args[0])
	})
	return onProducer(cmd).Run(func(ctx context.Context, p evidence.Producer, args []string) error {
		return p.Tombstone(ctx, *org, args[0])
	})
}

// onProducer returns the builder of a command that writes to the outbox and prints nothing.
func onProducer(cmd *cobra.Command) cmdutil.Builder[evidence.Producer] {
	return cmdutil.Builder[evidence.Producer]{Cmd: cmd, Open: bindOutbox(cmd).withProducer}
}

// bindOrg adds the required flag --org to a command.
func bindOrg(cmd *cobra.Command) *uuid.UUID {
	text := cmdutil.Word.Flag(cmd, "org", "", "`UUID` of the organisation")
	cmdutil.Require(cmd, "org")
	id := new(uuid.UUID)
	cmdutil.Check(cmd, func([]string) (err error) {
		*id, err = parseOrg(*text)
		return err
	})
	return id
}

func parseOrg(text string) (uuid.UUID, error) {
	id, err := uuid.Parse(text)
	if err != nil || id == uuid.Nil {
		return id, errkind.Usage(fmt.Errorf("--org is %s: use the organisation's UUID", cmdutil.QuoteValue(text)))
	}
	return id, nil
}
