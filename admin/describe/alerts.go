package describe

import (
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Alert describes an alert delivery. Each line of its text is a fact.
func (d Describer) Alert(a admin.Delivery) (list Facts) {
	state := a.State
	if !a.EndedAt.IsZero() {
		state += " since " + d.Time(a.EndedAt)
	}
	list.add("id", a.ID)
	list.addAs(criticalIf(AlertAdvice(a) != ""), "state", state)
	list.add("channel", a.Channel)
	list.add("to", a.To)
	list.add("kind", join(" ", a.Kind, a.Subject))
	list.add("alerts", fmt.Sprint(a.Alerts))
	list.add("created", d.Time(a.CreatedAt))
	list.add("tried", d.Time(a.StartedAt)+", "+display.Plural(a.Attempts, "attempt"))
	list.add("next", d.timeIfSet(a.NextAt))
	list.add("confirmed", confirmedParts(a))
	list.add("error", a.Error)
	for line := range strings.Lines(a.Text) {
		list = append(list, Fact{Label: "text", Value: strings.TrimRight(line, "\n")})
	}
	return list
}

func confirmedParts(a admin.Delivery) string {
	if a.Parts == 0 {
		return ""
	}
	return fmt.Sprintf("%d of %d", len(a.Confirmed), a.Parts)
}

// AlertAdvice says what to do before resolving an alert delivery, or returns "" if it needs nothing.
func AlertAdvice(a admin.Delivery) string {
	switch {
	case a.State == store.DeliveryReview:
		return fmt.Sprintf("check whether %s received it at about %s", a.To, display.Time(a.StartedAt))
	case a.State != store.DeliveryFailed:
		return ""
	case len(a.Confirmed) > 0:
		return confirmedParts(a) + " parts arrived; fix the cause"
	}
	return "the alert did not arrive; fix the cause"
}
