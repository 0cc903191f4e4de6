package screens

import (
	"context"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newSenderLists lists the hosts that have published whose mail they accept. Enter shows a list.
func newSenderLists(filter string) kit.Screen {
	return kit.NewList(kit.ListSpec[admin.SenderList]{
		Title: "Senders", Caption: "hosts that accept mail only from listed senders", Empty: "no host has published a sender list",
		Columns: []widget.Column{{Title: "HOST", IsName: true}, {Title: "SENDERS", AlignRight: true}, {Title: "PUBLISHED", AlignRight: true, Drop: 1}, {Title: "FINGERPRINT", Drop: 2}},
		ID:      func(l admin.SenderList) string { return l.Target.Key.String() },
		Row: func(e kit.Env, l admin.SenderList) widget.Row {
			return widget.Row{Cells: []string{hostName(l.Target), humanize.Comma(int64(l.Count)), e.Ago(l.IAT), l.Target.Fingerprint}}
		},
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[admin.SenderList] { return e.Service.SenderLists },
		Open: func(l admin.SenderList) kit.Screen {
			return kit.NewDetail(kit.DetailSpec[admin.SenderList]{
				Title: hostName(l.Target),
				Fetch: func(ctx context.Context, e kit.Env, _ string) (admin.SenderList, error) {
					return e.Service.SenderList(ctx, l.Target.Key)
				},
				Lines: func(e kit.Env, d kit.Detail[admin.SenderList]) []string { return senderListLines(e, d.Value) },
			})
		},
	}, filter)
}
