package worker

import (
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// sendOutput replies with the command's output. failure is the reason why the command failed, or "".
func (t *task) sendOutput(ctx context.Context, failure string, out *output) error {
	body, problem := out.text(failure)
	if problem == "" {
		err := t.reply(ctx, host.Draft{Body: body}, failure)
		if !isRefused(err) {
			return errors.Join(err, t.keepAfter(err, out))
		}
		problem = "could not be sent (" + err.Error() + ")"
	}
	summary := joinSentences(failure, fmt.Sprintf("The command's output (%s) %s.", display.Plural(out.size, "byte"), problem))
	location := keepOutput(out)
	reason := joinSentences(summary, location)
	if excerpt := out.excerpt(); excerpt != "" {
		d := host.Draft{Body: summary + " It ends with:\n\n" + excerpt + "\n\n" + location + "\n", MustFitRelay: true}
		err := t.reply(ctx, d, reason)
		if !isRefused(err) {
			return err
		}
	}
	return t.fail(ctx, reason)
}

// isRefused reports whether err is about one reply, so that the worker can go on.
func isRefused(err error) bool {
	return errors.Is(err, host.ErrBadMail) || errors.Is(err, host.ErrNoPeer)
}

// keepAfter saves the output if err has kept it from being sent.
func (t *task) keepAfter(err error, out *output) error {
	if err == nil {
		return nil
	}
	path, err := out.keep()
	if err == nil {
		t.log.Warn("the reply was not stored, so the output is kept in a file", "file", path)
	}
	return err
}

// keepOutput saves output that has a problem, and returns a sentence for the sender. Its last line is the file's path.
func keepOutput(out *output) string {
	path, err := out.keep()
	if err != nil {
		return fmt.Sprintf("It is lost, because it could not be saved on the worker's host: %v.", err)
	}
	return "It is kept on the worker's host, in this file:\n" + path
}

// fail sends a failed reply. If no reply can be sent to the sender's address, it only acks the task.
func (t *task) fail(ctx context.Context, reason string) error {
	err := t.reply(ctx, host.Draft{Body: reason + "\n"}, reason)
	if isRefused(err) {
		t.log.Error("the task failed, and its sender cannot be answered", "reason", reason, "err", err)
		return t.ack(ctx, "the task failed, and no reply could be sent")
	}
	return err
}

// reply sends a reply and acks the task. failure is logged, and marks the reply as failed unless it is "".
func (t *task) reply(ctx context.Context, d host.Draft, failure string) error {
	var sent host.Sent
	d.Failed, d.MustFit = failure != "", true
	err := t.worker.retry(ctx, "store a reply", func(a host.Agent) (err error) {
		sent, err = a.Reply(context.WithoutCancel(ctx), t.ID, d, true)
		return err
	})
	for _, warning := range sent.Warnings {
		t.log.Warn(warning)
	}
	switch {
	case err != nil, sent.NotSent:
	case sent.Repeated:
		t.log.Info("the task was already answered, so the output was not sent", "reply", sent.ID)
	case d.Failed:
		t.log.Warn("task failed", "reply", sent.ID, "reason", failure)
	default:
		t.log.Info("task done", "reply", sent.ID)
	}
	return err
}

func (t *task) ack(ctx context.Context, note string) error {
	return t.worker.retry(ctx, "ack a message", func(a host.Agent) error {
		_, err := a.Ack(context.WithoutCancel(ctx), t.ID, note, "")
		return err
	})
}

func joinSentences(first, second string) string {
	if first == "" {
		return second
	}
	return first + " " + second
}
