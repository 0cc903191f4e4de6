package railwaysetup

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/railway"
)

// A Replacement describes a value that a change overwrites. It contains no secret.
type Replacement struct {
	Name      string `json:"name"`
	Was       string `json:"was"`
	FromShell bool   `json:"from_shell,omitempty"` // the new value comes from the environment
}

func (r Replacement) String() string {
	text := r.Name + ", which was " + r.Was
	if r.FromShell {
		text += "; the new value is from this shell's environment"
	}
	return text
}

// Replacements lists the values of s that changes overwrites, by name. Railway lists neither a
// sealed value nor a reference's text, so those are included although they may be the same.
func (s Service) Replacements(changes map[string]string, fromShell []string) (list []Replacement) {
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		old, isListed := s.Variables[name]
		r := Replacement{Name: name, Was: old, FromShell: slices.Contains(fromShell, name)}
		switch {
		case name == config.EnvDatabaseURL && s.LeavesVolume(changes):
			r.Was = "unset, for the SQLite store on the volume"
		case name == envPublicURL && !isListed && s.hadOtherDomain(changes[name]):
			r.Was = s.PublicURL() + " by default"
		case !isListed, old == unfinished, old == changes[name]:
			continue
		case old == "":
			r.Was = "a sealed value"
		case name == EnvAlerts:
			r.Was = describeAlerts(old)
		case config.IsSecret(name):
			r.Was = "a secret"
		}
		list = append(list, r)
	}
	return list
}

// hadOtherDomain reports whether an existing relay's hosts have used a URL other than this one.
func (s Service) hadOtherDomain(publicURL string) bool {
	return !s.IsNew() && s.PublicURL() != "" && s.PublicURL() != publicURL
}

// LeavesVolume reports whether changes gives a database to a relay that has its store on a volume.
func (s Service) LeavesVolume(changes map[string]string) bool {
	usesVolume := !s.IsNew() && s.Has(railway.EnvVolume) && !s.Has(config.EnvDatabaseURL)
	return usesVolume && changes[config.EnvDatabaseURL] != ""
}

// describeAlerts names the channels of MBX_ALERTS, whose other contents are secret.
func describeAlerts(value string) string {
	var alerts struct{ Channels map[string]json.RawMessage }
	s, err := config.ParseVariables(map[string]string{EnvAlerts: value})
	if err != nil || json.Unmarshal([]byte(s.Alerts.JSON), &alerts) != nil || len(alerts.Channels) == 0 {
		return "a secret"
	}
	return "the alert settings for " + strings.Join(slices.Sorted(maps.Keys(alerts.Channels)), ", ")
}
