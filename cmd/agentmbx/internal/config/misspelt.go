package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// A protection is a setting whose absence leaves the relay open, or its data at risk.
type protection int

const (
	unprotected protection = iota // any other setting
	enrolmentAuthority
	relayKey
	ageRecipient
	ageIdentity
	backupBucket
)

// protections has the variables of each protection. Any one of them gives it.
var protections = map[protection][]string{
	enrolmentAuthority: {"MBX_RELAY_AUTHORITY"},
	relayKey:           {"MBX_RELAY_KEY", "MBX_RELAY_KEY_FILE"},
	ageRecipient:       {"MBX_BACKUP_AGE_RECIPIENT"},
	ageIdentity:        {"MBX_BACKUP_AGE_IDENTITY", "MBX_BACKUP_AGE_IDENTITY_FILE"},
	backupBucket:       {"MBX_BACKUP_URL"},
}

// A misspelling is an unknown MBX_ variable that resembles a setting.
type misspelling struct {
	typed, meant string
	missing      protection // the one that it was meant to give, unless another source does
}

func (m misspelling) String() string {
	return fmt.Sprintf("%s is not a known setting and is ignored: did you mean %s?", input.QuoteKey(m.typed), m.meant)
}

// findMisspellings omits the variables that [Reader.Read] refuses.
func (r *Reader) findMisspellings() (list []misspelling) {
	settings := settingVariables(declaredSettings())
	for _, name := range variablesExcept(knownVariables(declaredSettings())) {
		typed := strings.ToUpper(input.Trim(name))
		if !strings.HasPrefix(typed, "MBX_") || hasPrefix(name, checkedPrefixes) {
			continue
		}
		meant, near := suggestName(typed, settings)
		if variable := variableOfKey(typed); variable != "" {
			meant, near = variable, true
		}
		if near {
			list = append(list, misspelling{name, meant, r.missingProtection(meant)})
		}
	}
	return list
}

// variableOfKey returns the variable of the setting whose key typed spells, as MBX_S3_REGION spells
// s3.region, or "".
func variableOfKey(typed string) string {
	for _, st := range declaredSettings() {
		if st.Key != "" && strings.EqualFold(strings.ReplaceAll(st.Key, ".", "_"), bareName(typed)) {
			return st.Env[0]
		}
	}
	return ""
}

// missingProtection returns the protection that a variable gives, if the last read did not find it.
func (r *Reader) missingProtection(variable string) protection {
	for p, variables := range protections {
		gives := func(st Setting) bool { return slices.Contains(variables, st.Env[0]) && r.IsSet(st.name()) }
		if slices.Contains(variables, variable) && !slices.ContainsFunc(declaredSettings(), gives) {
			return p
		}
	}
	return unprotected
}

// SpellingWarnings describes the misspellings that CheckSpelling accepts.
func (s Settings) SpellingWarnings() (warnings []string) {
	for _, m := range s.misspelt {
		if m.missing == unprotected {
			warnings = append(warnings, m.String())
		}
	}
	return warnings
}

// CheckSpelling returns a usage error for each variable that was probably meant to give the
// authority, the relay key, an age key or the bucket, if no source gives that setting.
func (s Settings) CheckSpelling() error {
	return s.checkSpellingOf(enrolmentAuthority, relayKey, ageRecipient, ageIdentity, backupBucket)
}

// IsAuthorityMisspelt reports whether the operator has probably tried to set the authority, and failed.
func (s Settings) IsAuthorityMisspelt() bool { return s.checkSpellingOf(enrolmentAuthority) != nil }

func (s Settings) checkSpellingOf(list ...protection) error {
	var errs []error
	for _, m := range s.misspelt {
		step := "Rename it, or unset it"
		if m.missing == enrolmentAuthority { // a store that has required approval meanwhile stays private
			step = "Set that instead, to host-key for an open relay"
		}
		if slices.Contains(list, m.missing) {
			errs = append(errs, fmt.Errorf("%s %s", m, step))
		}
	}
	return errkind.Usage(errors.Join(errs...))
}
