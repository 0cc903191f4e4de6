package hostdb

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// errMalformedFact is the damage of a single fact, which the rule restricts can make up for.
var errMalformedFact = errors.New("malformed value")

// holdsInteger is true of a row of facts whose whole value is an integer.
const holdsInteger = "(value = CAST(CAST(value AS INTEGER) AS TEXT))"

// Fact returns a value from the table facts, or "" if it is not set.
func Fact(t *Tx, name string) (string, error) {
	text, _, err := findFact(t, name)
	return text, err
}

func findFact(t *Tx, name string) (text string, found bool, err error) {
	found, err = t.Get("SELECT value FROM facts WHERE name = ?", []any{name}, &text)
	return text, found, err
}

func hasFact(t *Tx, name string) (bool, error) {
	return t.Exists("SELECT 1 FROM facts WHERE name = ?", name)
}

// factSuffixes returns the rest of each name that starts with prefix, in order.
func factSuffixes(t *Tx, prefix string) ([]string, error) {
	return t.Column[string]("SELECT substr(name, ?) FROM facts WHERE name GLOB '"+prefix+"*' ORDER BY name", len(prefix)+1)
}

// SetFact stores a value in the table facts. Its kind must be in factKinds.
func SetFact(t *Tx, name string, value any) error {
	if !slices.ContainsFunc(factKinds, func(k factKind) bool { return k.matches(name) }) {
		return fmt.Errorf("the fact %q is not declared", name)
	}
	return t.Exec("INSERT INTO facts (name, value) VALUES (?1, ?2) ON CONFLICT (name) DO UPDATE SET value = ?2", name, value)
}

func deleteFact(t *Tx, name string) error { return t.Exec("DELETE FROM facts WHERE name = ?", name) }

// loadJSON decodes a fact, or returns the zero value if it is not set. isComplete, unless it is
// nil, rejects the objects of another shape, which decode without an error.
func (t *Tx) loadJSON[T any](name string, isComplete func(T) bool) (T, error) {
	var zero T
	text, found, err := findFact(t, name)
	if err != nil || !found {
		return zero, err
	}
	var v *T // stays nil for null
	valid := json.Unmarshal([]byte(text), &v) == nil && v != nil
	if valid && isComplete != nil {
		valid = isComplete(*v)
	}
	if !valid {
		return zero, fmt.Errorf("read the fact %q: %w: %w", name, errMalformedFact, ErrDamagedDB)
	}
	return *v, nil
}

func (t *Tx) saveJSON[T any](name string, v T) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return SetFact(t, name, string(text))
}
