package mcp

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host"
)

type contentArgs struct {
	Body       string   `json:"body" jsonschema:"the text, up to 256 KiB"`
	Kind       mailKind `json:"kind,omitempty" jsonschema:"what sort of message this is"`
	NeedsReply bool     `json:"needs_reply,omitempty" jsonschema:"ask for a reply, and keep it from the mailbox's other clients"`
	Refs       []string `json:"refs,omitempty" jsonschema:"up to 100 references to related material, such as URLs"`
	Tags       []string `json:"tags,omitempty" jsonschema:"up to 1000 labels for the message"`
}

// draft reserves the replies to a question for this client, in the transaction that sends it.
func (s *server) draft(c contentArgs, subject string) host.Draft {
	d := host.Draft{Subject: subject, Body: c.Body, Kind: string(c.Kind), NeedsReply: c.NeedsReply, Refs: c.Refs, Tags: c.Tags}
	if c.NeedsReply || c.Kind == "request" || c.Kind == "task" {
		d.ReserveFor = s.questions.client
	}
	return d
}

type sendArgs struct {
	To      []string `json:"to" jsonschema:"up to 100 recipients: name@host, a bare name, role:NAME, or * for everyone"`
	Subject string   `json:"subject" jsonschema:"one line of up to 200 characters; unlike the body, a relay can read it"`
	contentArgs
	Thread string `json:"thread,omitempty" jsonschema:"the ID of a thread to continue, or of any message in it"`
}

type sendResult struct {
	host.Sent
	Omitted int `json:"destinations_omitted,omitempty" jsonschema:"the number of further mailboxes and hosts"`
}

func (s *server) send(ctx context.Context, a host.Agent, in sendArgs) (_ sendResult, err error) {
	d := s.draft(in.contentArgs, in.Subject)
	d.To = in.To
	if d.Thread, err = a.ThreadID(ctx, in.Thread); err != nil {
		return sendResult{}, err
	}
	if d.Kind == "reply" { // a model that meant mbx_reply must still end the sender's wait
		d.ReplyTo, err = a.ReceivedID(ctx, in.Thread)
		if err != nil && !errors.Is(err, host.ErrNoMessage) && !errors.Is(err, host.ErrAmbiguousID) {
			return sendResult{}, err
		}
	}
	sent, err := a.Send(ctx, d)
	if err != nil {
		return sendResult{}, err
	}
	return s.finishSend(ctx, a, d, sent)
}

type replyArgs struct {
	idArg
	contentArgs
	Subject string `json:"subject,omitempty" jsonschema:"by default, Re: and the message's subject"`
	Ack     *bool  `json:"ack,omitempty" jsonschema:"also mark the message as done; true by default, except for the kind status"`
	Failed  bool   `json:"failed,omitempty" jsonschema:"report that the task failed"`
}

func (s *server) reply(ctx context.Context, a host.Agent, in replyArgs) (sendResult, error) {
	id, err := a.ReceivedID(ctx, in.ID)
	if err != nil {
		return sendResult{}, err
	}
	d, ack := s.draft(in.contentArgs, in.Subject), in.Kind != "status"
	d.Failed = in.Failed
	if in.Ack != nil {
		ack = *in.Ack
	}
	sent, err := a.Reply(ctx, id, d, ack)
	if err != nil {
		return sendResult{}, err
	}
	s.handed.forget(id)
	if sent.Repeated {
		sent.Warnings = append(sent.Warnings, "nothing was sent, because the message was already answered and acked: for a further reply, pass ack: false")
		return newSendResult(sent), nil
	}
	return s.finishSend(ctx, a, d, sent)
}

// finishSend records a question, and reports what keeps a stored message from leaving this host.
func (s *server) finishSend(ctx context.Context, a host.Agent, d host.Draft, sent host.Sent) (sendResult, error) {
	if d.ReserveFor != "" && sent.ID != "" {
		s.questions.add(sent.ID)
	}
	if strings.TrimSpace(d.Body) == "" && sent.ID != "" {
		sent.Warnings = append(sent.Warnings, "the body is empty")
	}
	if len(sent.Hosts) == 0 {
		return newSendResult(sent), nil
	}
	daemon, err := a.DaemonStatus(ctx)
	if err == nil && !daemon.Runs {
		err = errDaemonStopped
		if daemon.Account != "" {
			err = fmt.Errorf("%w; also, %s", err, daemon.Account)
		}
	}
	if err != nil {
		return sendResult{}, fmt.Errorf("the message is queued as %s, so do not send it again; but %w", sent.ID, err)
	}
	sent.Warnings = append(sent.Warnings, daemon.MailProblems()...)
	return newSendResult(sent), nil
}

func newSendResult(sent host.Sent) sendResult {
	limit := resultSize(defaultResultSize).forContent() / 2
	all := len(sent.Local) + len(sent.Hosts)
	sent.Local = append([]string{}, cutList(sent.Local, limit)...)
	sent.Hosts = append([]string{}, cutList(sent.Hosts, limit)...)
	sent.Warnings = shortWarnings(sent.Warnings)
	return sendResult{sent, all - len(sent.Local) - len(sent.Hosts)}
}
