package workflow

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

func TestOutcomesAreReworded(t *testing.T) {
	full := relay.Outcome{Problem: relay.ProblemSenderFull}
	r := ItemsResult{ItemResult: admin.ItemResult{Outcomes: []relay.Outcome{full}, Failed: 1}, change: itemChanges[relay.MailDiscardHeld]}
	for got, want := range map[string]string{
		r.OutcomeText(full): "not discarded: the notice does not fit",
		r.OutcomeText(relay.Outcome{Done: true, Notice: relay.NoticeBefore}): "discarded, notice: already sent",
		r.Err().Error(): "raise the sender's quota",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %q; want %q", got, want)
		}
	}
}
