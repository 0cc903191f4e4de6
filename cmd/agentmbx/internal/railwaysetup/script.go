package railwaysetup

import (
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// scriptStart does the work of [List]. printf is built into the shell, so no value reaches the
// process list. The parenthesis makes sh read the whole script before it runs any of it.
const scriptStart = `(
unlisted() { echo '` + nothingChanged + cannotList + `' >&2; exit 1; }
listing=$(railway variable list --json < /dev/null) || unlisted
listing=$(printf %s "$listing" | tr -d '[:space:]')
printf '%s\n' "$listing" | grep -Eq '^(null|[{]("[^"]*":(null|"([^"\\]|\\.)*"),?)*[}])$' || unlisted
count() { printf '%s\n' "$listing" | grep -Eo '"[A-Z0-9_]+":(null|"[^"]+)' | tr -d '"' | grep -Ec "$1"; }
has() { [ "$(count "$1")" != 0 ]; }
`

// Script returns an sh script that follows the plan. It stops at the first error.
func (p Plan) Script() string {
	var b strings.Builder
	b.WriteString(scriptStart)
	fmt.Fprintf(&b, scriptState, deploymentsListed)
	b.WriteString("if [ $state != relay ] && [ $state != unknown ]; then\n# A new relay.\n")
	for _, st := range p.fresh {
		for _, v := range st.set {
			if v.File != "" {
				fmt.Fprintf(&b, "grep -q '[^[:space:]]' < %s || exit\n", input.ShellQuote(v.File))
			}
		}
	}
	writeSteps(&b, p.fresh)
	b.WriteString("else\n# An existing relay.\n")
	writeSteps(&b, p.existing)
	b.WriteString("fi\n)\n")
	return b.String()
}

func writeSteps(b *strings.Builder, steps []step) {
	for _, st := range steps {
		var command string
		switch {
		case st.refusal != "":
			command = "echo " + input.ShellQuote(nothingChanged+st.refusal) + " >&2; exit 3"
		case st.note != "":
			command = "echo " + input.ShellQuote(st.note) + " >&2"
		case len(st.set) > 0:
			command = strings.TrimSpace(railway.Shell(st.set)) + " || exit"
		default:
			continue
		}
		var conditions []string
		if st.only != "" {
			conditions = append(conditions, "[ $state = "+string(st.only)+" ]")
		}
		if st.when != "" {
			conditions = append(conditions, "has "+input.ShellQuote(st.when))
		}
		if st.unless != "" {
			conditions = append(conditions, "! has "+input.ShellQuote(st.unless))
		}
		if len(conditions) > 0 {
			command = "if " + strings.Join(conditions, " && ") + "; then\n" + command + "\nfi"
		}
		b.WriteString(command + "\n")
	}
}
