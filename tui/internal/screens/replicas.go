package screens

import (
	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newReplicas(filter string) kit.Screen {
	return kit.NewList(kit.ListSpec[admin.Replica]{
		Title: "Replicas", Caption: "oldest first", Empty: "no replica is running",
		Columns: []widget.Column{
			{Title: "NAME", IsName: true},
			{Title: "ROLE"},
			{Title: "VERSION", Drop: 1},
			{Title: "UP", AlignRight: true},
			{Title: "LAST SEEN", AlignRight: true, Drop: 2},
			{Title: "POLLS", AlignRight: true},
		},
		ID: func(r admin.Replica) string { return r.ID },
		Row: func(e kit.Env, r admin.Replica) widget.Row {
			return widget.Row{Alarm: !r.Live, Cells: []string{r.Name, describe.ReplicaRole(r), r.Version, e.Age(r.StartedAt), e.Ago(r.LastSeen), humanize.Comma(int64(r.LongPolls))}}
		},
		Facts: func(e kit.Env, r admin.Replica) describe.Facts {
			when := e.Describer().Time
			return describe.Facts{fact("name", r.Name), fact("id", r.ID), alarmIf(!r.Live, "role", describe.ReplicaRole(r)), fact("version", r.Version),
				fact("started", when(r.StartedAt)), fact("last seen", when(r.LastSeen)), fact("long polls", humanize.Comma(int64(r.LongPolls)))}
		},
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[admin.Replica] { return kit.OnePage(e.Service.Replicas) },
	}, filter)
}
