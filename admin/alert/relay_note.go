package alert

import "strings"

// withRelayNote returns the text of an alert with a last line that names its relay, if it has a
// command for the operator. A relay knows neither where that is pasted nor the contexts there.
func (dp *Dispatcher) withRelayNote(text string) string {
	if dp.options.Relay == "" || !strings.Contains(text, "agentmbx relay ") {
		return text
	}
	return text + "\nThis alert is for " + oneLine(dp.options.Relay) + "; to run its commands on another machine, add that relay's --context."
}
