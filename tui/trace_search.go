package tui

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

const messageFilterHint = "sender:HOST target:HOST since:12h until:1h"

var messageFilterWord = regexp.MustCompile(`(?i)(^| )(sender|target|since|until):`)

// newTraceOrSearch lists the messages that match a filter, or else traces arg as an ID.
func newTraceOrSearch(p pane, arg string) screen {
	if !messageFilterWord.MatchString(arg) {
		return newTrace(p, arg)
	}
	return newListScreen(p, listSpec[admin.TracedItem]{
		title: "Messages", caption: "accepted and rejected messages, newest first", empty: "no messages", filter: arg, filterHint: messageFilterHint,
		columns: []widget.Column{{Title: "AGE", Width: 7, AlignRight: true}, {Title: "SENDER", Width: 12, IsName: true},
			{Title: "TARGET", Width: 12, IsName: true}, {Title: "STATE", Width: 9}, {Title: "ID"}},
		id: func(it admin.TracedItem) string {
			return fmt.Sprintln(it.Sender.Key, it.Target.Key, it.To(), it.State == admin.StateRejected, it.ID)
		},
		row: messageRow, search: searchMessages,
		open:    func(p pane, it admin.TracedItem) screen { return newTrace(p, it.ID) },
		actions: []rowAction[admin.TracedItem]{copyAction(func(it admin.TracedItem) string { return it.ID })},
	})
}

func messageRow(now time.Time, it admin.TracedItem) widget.Row {
	at := it.AcceptedAt
	if at.IsZero() && it.Rejection != nil {
		at = it.Rejection.FirstAt
	}
	return widget.Row{Alarm: isUndeliverable(it), Cells: []string{formatAge(now, at), it.From(), it.To(), it.State, it.ID}}
}

func searchMessages(m listScreen[admin.TracedItem]) fetchFunc[admin.TracedItem] {
	var f admin.MessageFilter
	text, err := parseScope(m.filterText(), m.now, map[string]*string{"sender": &f.Sender, "target": &f.Target}, &f.Since, &f.Until)
	return filterByText(func(ctx context.Context, paging admin.Paging) (admin.Page[admin.TracedItem], error) {
		if err != nil {
			return admin.Page[admin.TracedItem]{}, fmt.Errorf("%w: %w", admin.ErrBadRequest, errors.Unwrap(err))
		}
		f.Paging = paging
		return m.svc.Messages(ctx, f)
	}, text, func(it admin.TracedItem) []string { return m.tableRow(it).Cells })
}
