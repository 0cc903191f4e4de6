package load

import (
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// docs/reference/load-test.md must mention every JSON field, verdict and fault.
func TestDocumented(t *testing.T) {
	page := string(testkit.Must(os.ReadFile("../../../../docs/reference/load-test.md")))
	names := []string{VerdictOK, VerdictInterrupted, VerdictLimited, VerdictRefused, VerdictUnanswered, VerdictStopped, VerdictFaulty}
	for name := range faultTexts {
		names = append(names, name)
	}
	var members func(reflect.Type)
	members = func(s reflect.Type) {
		for s.Kind() == reflect.Slice {
			s = s.Elem()
		}
		if s.Kind() != reflect.Struct {
			return
		}
		for i := range s.NumField() {
			name, _, _ := strings.Cut(s.Field(i).Tag.Get("json"), ",")
			names = append(names, name)
			members(s.Field(i).Type)
		}
	}
	members(reflect.TypeFor[Report]())
	for _, name := range names {
		if !regexp.MustCompile("[`.]" + name + "`").MatchString(page) {
			t.Errorf("docs/reference/load-test.md does not say what %s is", name)
		}
	}
	if len(names) < 70 {
		t.Errorf("got %d names; want all of them", len(names))
	}
}
